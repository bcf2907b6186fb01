//! `--leader-priority` as a number and as a list.

use super::*;

fn priority_of_b(value: &str) -> u32 {
    config(&["--name=b", "--leader-priority", value]).leader_priority
}

#[test]
fn a_member_takes_the_number_or_its_own_entry() {
    for (value, expected) in [
        ("0", 0),
        (" 1000, ", 1000),
        ("", 1),
        ("a=2,b=3,c=0", 3),
        (" a = 2, b = 0, ", 0),
        ("a=2 b=3", 3),
        ("a=2;b=3\n", 3),
        ("a=2,bb=3", 1),
    ] {
        assert_eq!(priority_of_b(value), expected, "{value:?}");
    }
}

#[test]
fn the_environment_and_the_file_set_it_too() {
    let loaded = load_with(&["--name=b"], &[("ETCD_LEADER_PRIORITY", "b=7")]).unwrap();
    assert_eq!(loaded.config.leader_priority, 7);
    for value in ["7", "'7'", "a=2,b=7", "[a=2, b=7]"] {
        let loaded = from_file(&format!("name: b\nleader-priority: {value}")).unwrap();
        assert_eq!(loaded.config.leader_priority, 7, "{value}");
    }
    let exit = from_file("leader-priority: -1").unwrap_err();
    assert!(exit.error().unwrap().contains("from 0 to 1000"), "{exit:?}");
}

#[test]
fn a_bad_value_is_refused_with_advice_even_in_the_entry_of_another_member() {
    let entry = "use a member's name and a whole number from 0 to 1000, as in a=2";
    for (value, advice) in [
        ("-1", "from 0 to 1000, or a list"),
        ("1001", "from 0 to 1000, or a list"),
        ("b", "from 0 to 1000, or a list"),
        ("a=-1,b=2", entry),
        ("a=1001", entry),
        ("a=1.5", entry),
        ("a=", entry),
        ("=2", entry),
        ("2,2,0", entry),
        ("2,a=3", entry),
        ("a=1,a=2", "same name; remove one"),
    ] {
        let exit = refused(&["--name=b", "--leader-priority", value]);
        assert!(exit.error().unwrap().contains(advice), "{value}: {exit:?}");
    }
}

#[test]
fn a_name_that_the_founders_lack_gets_a_warning() {
    let unknown = |args: &[&str]| {
        let notices = load_with(args, &[]).unwrap().notices;
        notices.iter().find_map(|notice| notice.get("names").cloned())
    };
    let founders = "--initial-cluster=a=http://a:2380, b=http://localhost:2380";
    assert_eq!(unknown(&["--name=b", founders, "--leader-priority=a=2,b=2"]), None);
    assert_eq!(unknown(&["--name=b", "--leader-priority=aa=2"]), None);
    assert_eq!(
        unknown(&["--name=b", founders, "--leader-priority=aa=2,b=2"]),
        Some(Json::from(vec!["aa"]))
    );
}
