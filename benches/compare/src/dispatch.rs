//! Maps each entry of the catalogue to the code that runs it.

use crate::bench::Bench;
use crate::catalogue::Workload as W;
use crate::cluster::Via;
use crate::scenario;
use crate::scenario::sites::weak_leader::{self, Fault};
use crate::workload::{cas, kube, kv, lease, list, v2, watch};

/// Runs the workload with each number of clients.
pub async fn run(bench: &mut Bench<'_>) -> anyhow::Result<()> {
    match bench.workload {
        W::Idle => scenario::idle::run(bench).await,
        W::Floor => scenario::floor::run(bench),
        W::PacedPut => at_each_rate(bench, async |bench| kv::put(bench, 256).await).await,
        W::PacedKube => at_each_rate(bench, async |bench| kube::mix(bench).await).await,
        W::AfterBurst => scenario::after_burst::run(bench).await,
        W::LargeStore => scenario::large_store::run(bench).await,
        W::ValueSizes => scenario::value_sizes::run(bench).await,
        W::PodsStore => scenario::pods::store::run(bench).await,
        W::PodsExpiry => scenario::pods::history::compact_expired(bench).await,
        W::PodsResume => scenario::pods::history::resume_watchers(bench).await,
        W::PodsCluster => scenario::pods::cluster::run(bench).await,
        W::ApiServer => scenario::apiserver::run(bench).await,
        W::SlowLeader => scenario::slow_member::run(bench, Via::Leader).await,
        W::SlowFollower => scenario::slow_member::run(bench, Via::Follower).await,
        W::SlowApiServer => scenario::apiserver::run_on_slow_member(bench).await,
        W::Timeline => scenario::timeline::run(bench).await,
        W::SitesLeases => scenario::sites::leases::run(bench).await,
        W::SitesRequests => scenario::sites::requests::run(bench).await,
        W::SitesStarved => weak_leader::run(bench, Fault::Starved).await,
        W::SitesLossy => weak_leader::run(bench, Fault::Lossy).await,
        W::Put256 => kv::put(bench, 256).await,
        W::Put1k => kv::put(bench, 1024).await,
        W::GetLinearizable => kv::get(bench, bench.options.via, false).await,
        W::GetSerializable => kv::get(bench, bench.options.via, true).await,
        W::GetFollower => kv::get(bench, Via::Follower, false).await,
        W::ListResident => list::resident(bench).await,
        W::ListCold => list::cold(bench, false).await,
        W::ListColdDisk => list::cold(bench, true).await,
        W::ListStream => list::stream(bench).await,
        W::CasCreate => cas::create(bench).await,
        W::CasUpdate => cas::update(bench).await,
        W::Kube => kube::mix(bench).await,
        W::Watch100 => watch::fan_out(bench, 100).await,
        W::Watch1000 => watch::fan_out(bench, 1000).await,
        W::LeaseKeepAlive => lease::keep_alive(bench).await,
        W::LeaseGrant => lease::grant(bench).await,
        W::LeaseRevoke => lease::revoke(bench).await,
        W::V2Put => v2::put(bench).await,
        W::V2Get => v2::get(bench, false).await,
        W::V2GetQuorum => v2::get(bench, true).await,
        W::V2Wait => v2::wait(bench, 1000).await,
        W::Memory => scenario::memory::run(bench).await,
        W::Watchers => scenario::watchers::run(bench).await,
        W::LeaderKill => scenario::leader_kill::run(bench).await,
        W::LeaderStop => scenario::leader_stop::run(bench).await,
        W::LeaderMove => scenario::leader_move::run(bench).await,
        W::LoginFlood => scenario::login_flood::run(bench).await,
        W::Rolling => scenario::rolling::run(bench).await,
        W::Join => scenario::join::run(bench).await,
        W::Defrag => scenario::defrag::run(bench, false).await,
        W::CompactDefrag => scenario::defrag::run(bench, true).await,
    }
}

async fn at_each_rate<'a>(
    bench: &mut Bench<'a>,
    workload: impl AsyncFn(&mut Bench<'a>) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let own = bench.workload.rates();
    let own = if bench.options.stalls { &own[..1] } else { own };
    for &rate in bench.options.rates.as_deref().unwrap_or(own) {
        bench.rate = Some(rate);
        workload(bench).await?;
    }
    Ok(())
}
