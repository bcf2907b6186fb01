//! `quoratectl backup list`, `verify` and `prune`. Each covers all lineages of the location.

use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_backup::catalog::{Catalog, Range};
use quorate_backup::encryption::Identities;
use quorate_backup::family::Family;
use quorate_backup::{Error, Moment, Target, format_time, prune, verify};
use quorate_stream::now_ms;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use crate::common::{Output, size};
use crate::progress::Console;

/// A failure in one lineage does not keep the others from their turn.
fn for_each(
    family: &Family,
    output: &mut Output,
    mut each: impl FnMut(&Catalog, &mut Output) -> Result<(), Error>,
) -> Result<()> {
    let mut errors: Vec<_> = family.unreadable().iter().map(Error::to_string).collect();
    for catalog in family.selected() {
        let mut name = String::new();
        if family.has_several() {
            output.line(format_args!("lineage {}", family.describe(catalog)));
            name = family.location_of(catalog) + ": ";
        }
        errors.extend(each(catalog, output).err().map(|error| format!("{name}{error}")));
    }
    ensure!(errors.is_empty(), errors.join("\n"));
    Ok(())
}

pub fn list(runtime: &Runtime, family: &Family, is_json: bool, output: &mut Output) -> Result<()> {
    let mut lineages = Vec::new();
    let mut is_any_restorable = false;
    let mut unused = Output::default();
    let listed = for_each(family, if is_json { &mut unused } else { output }, |catalog, output| {
        let problems = runtime.block_on(catalog.known_problems())?;
        let ranges = runtime.block_on(catalog.ranges())?;
        lineages.push(to_json(family, catalog, &ranges, &problems));
        output.line(format_args!(
            "backup of cluster {}: {} bases, {} segments, {}, {}",
            catalog.cluster_id(),
            catalog.bases.len(),
            catalog.segment_count(),
            size(catalog.bytes()),
            if catalog.is_encrypted() {
                "encrypted"
            } else {
                "not encrypted"
            }
        ));
        print_ranges(&ranges, output);
        is_any_restorable |= !ranges.is_empty();
        if problems.is_empty() {
            return Ok(());
        }
        Err(runtime.block_on(catalog.with_last_good(Error::Corrupt(problems.join("; ")))))
    });
    let latest = family
        .choose(Target::Latest, None)
        .ok()
        .map(|latest| family.location_of(latest));
    if latest.is_none() {
        output.warn("the latest state is ambiguous, so a restore of it needs the location of one lineage");
    }
    let shown = lineages
        .iter()
        .rfind(|lineage| latest.as_ref().is_none_or(|latest| lineage["location"] == *latest));
    if let Some(mut shown) = shown.filter(|_| is_json).cloned() {
        shown["latest"] = latest.into();
        shown["lineages"] = lineages.into();
        output.line(shown);
    }
    listed?;
    ensure!(
        is_any_restorable,
        "the backup has no usable base: `backup run` has not stored its first one yet, or the bases were deleted"
    );
    Ok(())
}

fn to_json(family: &Family, catalog: &Catalog, ranges: &[Range], problems: &[String]) -> Value {
    let moment = |moment: Moment| json!({ "time": format_time(moment.time_ms), "revision": moment.revision });
    let ranges = ranges
        .iter()
        .map(|range| json!({ "from": moment(range.from), "to": moment(range.to) }));
    json!({
        "location": family.location_of(catalog),
        "parent": catalog.parent().map(|(name, revision)| json!({ "name": name, "revision": revision })),
        "clusterId": catalog.cluster_id(),
        "encrypted": catalog.is_encrypted(),
        "keys": catalog.end.keys,
        "bytes": catalog.bytes(),
        "segments": catalog.segment_count(),
        "bases": catalog.bases.iter().map(|base| moment(base.moment)).collect::<Vec<_>>(),
        "restorable": ranges.collect::<Vec<_>>(),
        "problems": problems,
    })
}

fn print_ranges(ranges: &[Range], output: &mut Output) {
    for (nth, range) in ranges.iter().enumerate() {
        let gap = if nth > 0 { "after a gap, " } else { "" };
        output.line(format_args!("{gap}restorable from {} to {}", range.from, range.to));
    }
    if ranges.is_empty() {
        output.line("nothing is restorable");
    }
}

pub fn verify(runtime: &Runtime, family: &Family, identities: &Identities, output: &mut Output) -> Result<()> {
    for_each(family, output, |catalog, output| {
        let can_decrypt = !catalog.is_encrypted() || !identities.is_empty();
        verify::verify(runtime, catalog, can_decrypt.then_some(identities), &Console::default())?;
        output.line(format_args!(
            "{} bases and {} segments are intact",
            catalog.bases.len(),
            catalog.segment_count()
        ));
        print_ranges(&runtime.block_on(catalog.ranges())?, output);
        if !can_decrypt {
            output.warn("only the checksums were checked. --identity also proves that your key decrypts the backup");
        }
        Ok(())
    })
}

pub fn prune(
    runtime: &Runtime,
    family: &Family,
    retention: Duration,
    dry_run: bool,
    output: &mut Output,
) -> Result<()> {
    let now_ms = now_ms().min(family.end_ms());
    for_each(family, output, |catalog, output| {
        let obsolete = runtime.block_on(prune::find(catalog, now_ms, retention))?;
        if !dry_run {
            runtime.block_on(prune::delete(catalog, &obsolete))?;
        }
        let verb = if dry_run { "would delete" } else { "deleted" };
        output.line(format_args!(
            "{verb} {} bases and {} segments, {}",
            obsolete.bases,
            obsolete.segments,
            size(obsolete.bytes)
        ));
        if !dry_run {
            print_ranges(&runtime.block_on(catalog.all_ranges())?, output);
        }
        Ok(())
    })
}
