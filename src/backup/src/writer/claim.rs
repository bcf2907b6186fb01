//! Finds a cluster's backup at a location, and keeps unrelated clusters and a second writer out.
//!
//! A directory has a lock. In a bucket, a new writer waits until the head stops changing. If two writers run
//! nevertheless, one of them fails at its next segment, because a segment is never overwritten.

use std::time::Duration;

use quorate_history::Relation;
use quorate_store::planted;
use quorate_stream::Reporter;
use quorate_types::proto::quorate::{Ancestry, Checkpoint};
use tokio::time::{Instant, sleep};

use super::{BACKOFF, Cluster, ONCE_ERRORS_MAX, Options, branches, continuity};
use crate::catalog::{Catalog, Depth};
use crate::family::Family;
use crate::headers::{Ancestor, DIVERGED, FORMAT, HEAD, Head, MANIFEST, Manifest, Predecessor, lineage_name};
use crate::store::Store;
use crate::{Error, Result, object};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The time that a live writer may need for its uploads, besides its interval.
const UPLOAD_TIME: Duration = Duration::from_secs(3);

/// The catalog's store holds the lock, and its manifest is the one to write.
pub async fn claim(
    cluster: &impl Cluster,
    location: Store,
    options: &Options,
    reporter: &dyn Reporter,
) -> Result<Catalog> {
    let (present, peer_urls) = read_present(cluster, options, reporter).await?;
    let ancestry = present.ancestry.clone().unwrap_or_default();
    let family = Family::read(location, Depth::Newest).await?;
    let mut own = new_manifest(cluster, &ancestry, &family, options);
    // Without the scheme, because a cluster stays the same when it turns TLS on.
    let addresses = peer_urls.iter().filter_map(|url| url.rsplit("://").next());
    own.peers = addresses.map(str::to_owned).collect();
    let name = own.name();
    let histories = Vec::from_iter(family.histories_of(&name));
    let mut existing = branches::continued(&histories, &present);
    if existing.is_none() {
        match branches::begin(&histories, &present, &own).await? {
            Some(branch) => {
                reporter.note(
                    "warning: a copy of this cluster has continued its backup, or the cluster is back on a disk from \
                     before one of its starts. Keeping that backup, and beginning another one beside it",
                );
                own = branch;
            }
            // Its stream finds the loss.
            None => existing = histories.last().copied(),
        }
    }
    let store = match existing {
        Some(lineage) => lineage.store.clone(),
        None if family.lineages.is_empty() && family.unreadable.is_empty() && !options.per_lineage => {
            family.root.clone()
        }
        None => {
            check_related(&own, &family)?;
            // The original of a copy has been here first.
            if histories.is_empty() {
                check_takeover(&own, &family, options).await?;
            }
            family.root.below(&own.name())
        }
    };
    let store = store.for_writing().await?;
    let location = &store.location;
    if existing.is_none() && !store.create(MANIFEST, object::of_header(&own)?).await? {
        if Catalog::find(&store, Depth::Newest).await?.is_some() {
            return Err(Error::other_writer(location));
        }
        // Nothing but a corrupt manifest is left.
        store.put(MANIFEST, object::of_header(&own)?).await?;
    }
    if let Some(mark) = store.get(DIVERGED).await?
        && !existing.is_some_and(|catalog| is_exempt(&mark, catalog, &present))
    {
        return Err(diverged(&store));
    }
    if !store.is_locked() {
        wait_for_other_writer(&store, reporter).await?;
    }
    let mut catalog = Catalog::read(&store, Depth::Newest).await?;
    if catalog.is_encrypted() != own.is_encrypted {
        return Err(Error::Refused(if own.is_encrypted {
            format!("the backup in {location} is not encrypted: use another location for --recipient")
        } else {
            format!("the backup in {location} is encrypted: give --recipient")
        }));
    }
    // A standby's fork moves on until its promotion.
    let has_fork = own.ancestors.last().is_some_and(|parent| parent.revision > 0);
    if catalog.name() == own.name() && (catalog.manifest.ancestors.is_empty() || has_fork) {
        catalog.manifest.ancestors = own.ancestors;
    }
    catalog.manifest.peers = own.peers;
    if *location != family.root.location {
        reporter.note(&format!("this cluster's lineage is in {location}"));
    }
    Ok(catalog)
}

/// Whether another cluster has left the mark of a refusal, such as an older copy of this one.
fn is_exempt(mark: &[u8], catalog: &Catalog, present: &Checkpoint) -> bool {
    let refused = u64::from_str_radix(&String::from_utf8_lossy(mark), 16);
    let is_other = refused.is_ok_and(|epoch| epoch != 0 && !branches::has_been_in(present, epoch));
    is_other && continuity::compare(catalog.end, present) == Relation::Same && !planted!(MarkRefusesAll)
}

/// With the peer URLs.
async fn read_present(
    cluster: &impl Cluster,
    options: &Options,
    reporter: &dyn Reporter,
) -> Result<(Checkpoint, Vec<String>)> {
    let mut backoff = BACKOFF;
    let mut failures = 0;
    loop {
        let read = async { Ok::<_, quorate_stream::Error>((cluster.present().await?, cluster.peer_urls().await?)) };
        match read.await {
            Ok(present) => return Ok(present),
            Err(error) if error.is_transient() && failures < ONCE_ERRORS_MAX => {
                reporter.note(&format!("error: {error}. Retrying"))
            }
            Err(error) => return Err(Error::unavailable(error)),
        }
        failures += u32::from(options.once);
        sleep(backoff.next_delay()).await;
    }
}

fn new_manifest(cluster: &impl Cluster, ancestry: &Ancestry, family: &Family, options: &Options) -> Manifest {
    let (cluster_id, lineage) = cluster.identity();
    let predecessors = family.lineages.iter().map(|other| Predecessor {
        id: other.manifest.id.clone(),
        end: other.end.stamp(),
    });
    let mut manifest = Manifest {
        format: FORMAT,
        id: format!("{:016x}", rand::random::<u64>()),
        cluster_id: format!("{cluster_id:x}"),
        lineage: format!("{lineage:x}"),
        is_encrypted: !options.recipients.keys.is_empty(),
        ancestors: Vec::new(),
        predecessors: Some(predecessors.collect()),
        clock_jumps: Vec::new(),
        peers: Vec::new(),
    };
    manifest.ancestors = ancestors(&manifest, ancestry, family);
    manifest
}

fn ancestors(own: &Manifest, ancestry: &Ancestry, family: &Family) -> Vec<Ancestor> {
    let known = ancestry.ancestors.iter().map(|ancestor| Ancestor {
        name: lineage_name(ancestor.cluster_id, ancestor.lineage),
        revision: ancestor.revision,
    });
    let mut ancestors: Vec<_> = known.filter(|ancestor| ancestor.name != own.name()).collect();
    let Some(founder) = ancestors.last().map(|founder| founder.name.clone()) else {
        return ancestors;
    };
    // A forced start keeps the epochs. The survivor has left its parent's backup where that one's last epoch ends.
    let is_other = |other: &&Catalog| !branches::is_of(&other.manifest, &own.name());
    for other in family.lineages.iter().filter(is_other) {
        let has_founder = names(&other.manifest).any(|name| name == founder);
        let mut later = ancestry.epochs.iter().skip_while(|epoch| epoch.id != other.end.epoch);
        if let Some(next) = later.nth(1).filter(|_| has_founder) {
            ancestors.retain(|ancestor| ancestor.name != other.name());
            ancestors.push(Ancestor {
                name: other.name(),
                revision: next.revision,
            });
        }
    }
    ancestors
}

/// Of a lineage and its ancestors.
fn names(manifest: &Manifest) -> impl Iterator<Item = String> {
    let ancestors = manifest.ancestors.iter().map(|ancestor| ancestor.name.clone());
    ancestors.chain([manifest.name()])
}

/// Lets a new lineage join the family only if they have a common ancestor.
fn check_related(own: &Manifest, family: &Family) -> Result<()> {
    let location = &family.root.location;
    let is_related = |other: &&Catalog| names(&other.manifest).any(|name| names(own).any(|own| own == name));
    let relative = family.lineages.iter().rfind(is_related);
    match (relative, family.lineages.last(), family.unreadable.first()) {
        (Some(relative), ..) if relative.is_encrypted() && !own.is_encrypted => Err(Error::Refused(format!(
            "the backup in {location} is encrypted: give --recipient"
        ))),
        (Some(_), ..) | (None, None, None) => Ok(()),
        _ if planted!(StrangerAdmitted) => Ok(()),
        (None, None, Some(error)) => Err(error.clone().followed_by("Use another location")),
        (None, Some(other), _) => Err(Error::Refused(format!(
            "{location} has the backup of another history, from which the cluster {} was neither restored nor recovered. \
             If this cluster is to have those data, restore them first. Otherwise use a new location. The backup is {}",
            own.name(),
            family.describe(other)
        ))),
    }
}

/// A new lineage becomes the location's latest state. So a drill, which is restored beside a cluster that runs on, must stay
/// out. A cluster with the other's peer URLs takes its place, unless that one still advances, as in another network.
async fn check_takeover(own: &Manifest, family: &Family, options: &Options) -> Result<()> {
    let Some(last) = family.current().last() else {
        return Ok(());
    };
    for other in family.current() {
        let peers = &other.manifest.peers;
        let is_in_place = peers.is_empty() || peers.iter().any(|peer| own.peers.contains(peer));
        let advances = async || head_changes(&other.store, |first, head| head.moment != first.moment).await;
        if options.replaces == Some(other.name()) || is_in_place && !advances().await? {
            return Ok(());
        }
    }
    Err(Error::Refused(format!(
        "{} has the backup of the cluster at {}, which may still run. Give a copy of that cluster a new location. If this \
         cluster replaces it, give --replaces={}",
        family.root.location,
        last.manifest.peers.join(", "),
        last.name()
    )))
}

pub fn diverged(store: &Store) -> Error {
    Error::Refused(format!(
        "the cluster has lost writes that the backup in {} has, so it has another history: restore the backup, or use a new \
         location",
        store.location
    ))
}

async fn wait_for_other_writer(store: &Store, reporter: &dyn Reporter) -> Result<()> {
    if read_head(store).await?.is_some_and(|head| head.interval_ms > 0) {
        reporter.note("the last writer did not stop gracefully; checking that it has ended");
        if head_changes(store, |first, head| head != first).await? {
            return Err(Error::other_writer(&store.location));
        }
    }
    Ok(())
}

async fn read_head(store: &Store) -> Result<Option<Head>> {
    let object = store.get(HEAD).await?;
    Ok(object.and_then(|object| Some(object::open::<Head>(&object).ok()?.0)))
}

/// Whether a running writer replaces the present head by one that `differs` from it.
async fn head_changes(store: &Store, differs: fn(&Head, &Head) -> bool) -> Result<bool> {
    let Some(first) = read_head(store).await?.filter(|head| head.interval_ms > 0) else {
        return Ok(false);
    };
    let deadline = Instant::now() + Duration::from_millis(first.interval_ms) + UPLOAD_TIME;
    while Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
        match read_head(store).await? {
            Some(head) if head.interval_ms == 0 => break,
            Some(head) if differs(&first, &head) => return Ok(true),
            _ => {}
        }
    }
    Ok(false)
}
