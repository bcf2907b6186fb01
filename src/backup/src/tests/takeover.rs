//! A restored copy of a cluster gets the location of its original.

use std::future::pending;

use super::every_call::after_runs;
use crate::Target;
use crate::catalog::Depth;
use crate::writer::Options;

#[test]
fn a_cluster_at_other_urls_takes_over_only_the_lineage_that_its_location_names() {
    let world = after_runs(1);
    let latest = || {
        let family = world.family(Depth::Newest).unwrap();
        let catalog = family.choose(Target::Latest, None).unwrap();
        (catalog.name(), world.restore(catalog, Target::Latest).unwrap())
    };
    let replacing = |name: &str| Options {
        replaces: Some(name.to_owned()),
        ..world.options()
    };
    let (original, disk) = latest();
    world.cluster.host.set(1);
    world.found(disk);
    let refusal = world.back_up(&world.options(), pending()).unwrap_err().to_string();
    assert!(
        refusal.contains("host0:2380") && refusal.ends_with(&original),
        "{refusal}"
    );
    assert_eq!(latest().0, original);

    world.back_up(&replacing(&original), pending()).unwrap();
    let (successor, disk) = latest();
    assert_eq!(successor, world.disk().name());

    // A drill with the successor's settings.
    world.cluster.host.set(2);
    world.found(disk.clone());
    world.back_up(&replacing(&original), pending()).unwrap_err();

    // A restore in the successor's place.
    world.cluster.host.set(1);
    world.found(disk);
    world.back_up(&world.options(), pending()).unwrap();
}
