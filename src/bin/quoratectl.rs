//! `quoratectl`: the command line. Under the name `etcdutl`, it behaves as that program of etcd.

use std::process::ExitCode;

fn main() -> ExitCode {
    quorate_os::nss::use_builtin_sources();
    quorate_runtime::panics::abort_on_panic();
    quorate_ctl::run_as(std::env::args_os(), &mut std::io::stdout(), &mut std::io::stderr())
}
