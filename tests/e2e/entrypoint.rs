//! The commands of containers that were written for etcd's image. `tests/packaging/images` runs them in the images.

use crate::flags::run;

#[test]
fn the_first_argument_may_name_a_program_of_the_image() {
    for (command, expected) in [
        (["etcd", "--version"], "etcd Version: "),
        (["/usr/local/bin/etcd", "--version"], "etcd Version: "),
        (["quorate", "--version"], "etcd Version: "),
        (["quoratectl", "version"], "quoratectl version: "),
        (["/usr/local/bin/etcdctl", "version"], "API version: "),
        (["etcdutl", "version"], "etcdutl version: "),
    ] {
        let output = run(&[], &command);
        assert!(output.status.success(), "{command:?}: {}", output.stderr);
        assert!(output.stdout.contains(expected), "{command:?}: {}", output.stdout);
    }
}

#[test]
fn no_other_argument_names_a_program() {
    for (command, expected) in [
        (["etcd", "etcd"], "is not a valid flag"),
        (["/bin/sh", "--version"], "is not a valid flag"),
        (
            ["--config-file=/does/not/exist/etcd", "--heartbeat-interval=0"],
            "no such file",
        ),
    ] {
        let output = run(&[], &command);
        assert_eq!(output.status.code(), Some(1), "{command:?}");
        assert!(output.stderr.contains(expected), "{command:?}: {}", output.stderr);
    }
}
