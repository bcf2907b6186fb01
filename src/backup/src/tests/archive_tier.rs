//! A lifecycle rule has moved objects to a tier from which they can't be read.

use std::future::pending;

use object_store::path::Path;

use super::every_call::after_runs;
use super::world::{HOUR, Silent, World};
use crate::catalog::Depth;
use crate::{Result, Target, verify};

fn paths(world: &World) -> Vec<Path> {
    world.runtime.block_on(world.store.paths())
}

fn archive(world: &World, paths: &[Path]) {
    *world.store.archived.lock().unwrap() = paths.to_vec();
}

fn latest_revision(world: &World) -> Result<i64> {
    let family = world.family(Depth::Newest)?;
    Ok(world
        .restore(family.choose(Target::Latest, None)?, Target::Latest)?
        .revision)
}

fn back_up(world: &World) {
    world.write();
    world.assert_is_backed_up(world.back_up(&world.options(), pending()).unwrap());
}

#[test]
fn only_the_objects_of_the_latest_state_matter() {
    for number in 0..paths(&after_runs(3)).len() {
        let world = after_runs(3);
        let path = paths(&world).remove(number);
        println!("{path}");
        let last_base = world.family(Depth::All).unwrap().lineages[0].last_base;
        let name = path.filename().unwrap();
        let is_needed = name == "head"
            || name
                .get(..12)
                .is_some_and(|number| number.parse::<u64>().unwrap() >= last_base);
        archive(&world, std::slice::from_ref(&path));
        match latest_revision(&world) {
            Ok(revision) => assert_eq!(revision, world.disk().revision),
            Err(error) => assert!(is_needed && error.to_string().contains("archive tier"), "{error}"),
        }
        if name == "head" {
            continue;
        }
        let family = world.family(Depth::All).unwrap();
        assert_eq!(
            verify::verify(&world.runtime, &family.lineages[0], None, &Silent).is_ok(),
            !is_needed
        );
        back_up(&world);
    }
}

#[test]
fn a_prune_deletes_archived_objects_that_are_obsolete() {
    let world = after_runs(3);
    let old = paths(&world);
    for _ in 0..2 {
        world.wait(7 * HOUR);
        back_up(&world);
    }
    let is_numbered = |path: &Path| path.parts().count() > 1;
    archive(&world, &Vec::from_iter(old.into_iter().filter(is_numbered)));
    world.prune(HOUR).unwrap();
    let family = world.family(Depth::All).unwrap();
    assert!(family.lineages[0].offline_bases.is_empty());
    assert_eq!(family.lineages[0].base_data.len(), family.lineages[0].bases.len());
    world.assert_restorable_restores();
}

#[test]
fn an_archived_lineage_matters_only_if_it_may_be_the_latest() {
    let world = after_runs(1);
    let first = paths(&world);
    let family = world.family(Depth::Newest).unwrap();
    world.found(world.restore(&family.lineages[0], Target::Latest).unwrap());
    back_up(&world);
    let second = Vec::from_iter(paths(&world).into_iter().filter(|path| !first.contains(path)));

    archive(&world, &second);
    assert!(
        latest_revision(&world)
            .unwrap_err()
            .to_string()
            .contains("archive tier")
    );
    archive(&world, &first);
    back_up(&world);
    assert_eq!(latest_revision(&world).unwrap(), world.disk().revision);
}
