//! `quorate-controller`: runs clusters on Kubernetes.

use std::process::ExitCode;

fn main() -> ExitCode {
    quorate_runtime::panics::abort_on_panic();
    quorate_controller::main()
}
