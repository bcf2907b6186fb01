//! A restored copy of a cluster gets the location of its original.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use super::every_call::after_runs;
use super::world::{Silent, World};
use crate::Target;
use crate::catalog::Depth;
use crate::writer::{self, Options};

#[test]
fn a_cluster_at_other_urls_takes_over_only_the_lineage_that_it_names() {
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

#[test]
fn a_copy_with_the_same_urls_is_refused_while_its_original_advances() {
    let world = after_runs(1);
    let family = world.family(Depth::Newest).unwrap();
    let mut disk = world.restore(&family.lineages[0], Target::Latest).unwrap();
    disk.lineage = 99;
    let drill = super::cluster::Model::default();
    drill.start_on(disk);
    let continuous = Options {
        once: false,
        ..world.options()
    };
    let run = async |cluster, options, world: &World| {
        writer::run(cluster, world.location(), options, Arc::default(), &Silent, pending()).await
    };
    let once = world.options();
    let refusal = world.runtime.block_on(async {
        tokio::select! {
            ended = run(&world.cluster, &continuous, &world) => panic!("{ended:?}"),
            ended = async {
                tokio::time::sleep(Duration::from_secs(5)).await;
                run(&drill, &once, &world).await
            } => ended.unwrap_err(),
        }
    });
    assert!(refusal.to_string().contains("may still run"), "{refusal}");
}
