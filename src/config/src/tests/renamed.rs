//! The `experimental-…` names of etcd 3.5.

use super::*;

const CHECK: &str = "--experimental-initial-corrupt-check";
const INTERVAL: &str = "--experimental-watch-progress-notify-interval=5s";
const VARIABLES: [(&str, &str); 2] = [
    ("ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK", "true"),
    ("ETCD_EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL", "5s"),
];

fn effect(config: &Config) -> (bool, u64) {
    (
        config.gates.is_on("InitialCorruptCheck"),
        config.watch_progress_notify_interval.as_secs(),
    )
}

#[test]
fn old_flags_variables_and_keys_take_effect_with_a_warning() {
    let file = "experimental-initial-corrupt-check: true\nexperimental-watch-progress-notify-interval: 5000000000\n";
    for loaded in [
        load_with(&[CHECK, INTERVAL], &[]),
        load_with(&[], &VARIABLES),
        from_file(file),
    ] {
        let Loaded { config, notices } = loaded.unwrap();
        assert_eq!(effect(&config), (true, 5));
        let named: Vec<_> = notices.iter().filter_map(|notice| notice.get("replacement")).collect();
        assert_eq!(
            named,
            [
                "--watch-progress-notify-interval",
                "--feature-gates=InitialCorruptCheck=true"
            ]
        );
        let all = messages(&notices).concat();
        assert!(!all.contains("unknown keys") && !all.contains("unrecognized"), "{all}");
    }
}

#[test]
fn the_new_name_takes_precedence_and_other_gates_stay() {
    let new = [
        "--feature-gates=InitialCorruptCheck=false",
        "--watch-progress-notify-interval=7s",
    ];
    assert_eq!(effect(&config(&[new[0], new[1], CHECK, INTERVAL])), (false, 7));
    assert_eq!(effect(&load_with(&new, &VARIABLES).unwrap().config), (false, 7));
    let gates = config(&[CHECK, "--feature-gates=CompactHashCheck=false"]).gates;
    assert_eq!(gates.to_string(), "CompactHashCheck=false,InitialCorruptCheck=true");
}

#[test]
fn an_invalid_value_of_an_old_flag_is_refused() {
    assert_usage(
        &refused(&[&format!("{CHECK}=x")]),
        "invalid boolean value \"x\" for -experimental-initial-corrupt-check: parse error",
    );
}

#[test]
fn gates_without_effect_warn_under_every_name() {
    let settings = [
        ("feature-gates".to_owned(), "PriorityRequest=true"),
        ("experimental-txn-mode-write-with-shared-buffer".to_owned(), "false"),
    ];
    for (name, value) in settings {
        let variable = format!("ETCD_{}", name.to_uppercase().replace('-', "_"));
        for loaded in [
            load_with(&[&format!("--{name}={value}")], &[]),
            load_with(&[], &[(&variable, value)]),
            from_file(&format!("{name}: {value}")),
        ] {
            let all = messages(&loaded.unwrap().notices).concat();
            assert_eq!(all.matches("has no effect").count(), 1, "{name}: {all}");
        }
    }
}

#[test]
fn repeated_feature_gate_flags_add_up() {
    let gates = config(&[
        "--feature-gates=AllBeta=true,LeaseCheckpoint=true",
        "--feature-gates=AllBeta=false",
    ])
    .gates;
    assert_eq!(gates.to_string(), "AllBeta=false,LeaseCheckpoint=true");
}
