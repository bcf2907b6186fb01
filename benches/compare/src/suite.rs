//! Runs the measurements: rounds, in each round the workloads, for each workload the servers. Every other round
//! reverses the order of the servers, so that changes of the machine (other load, disk, heat) affect all servers alike.

use std::fs;
use std::time::Instant;

use anyhow::{Context, bail};
use quorate_load::data::Values;

use crate::bench::Bench;
use crate::catalogue::Workload;
use crate::cluster::Cluster;
use crate::dispatch;
use crate::environment::Environment;
use crate::node::ClusterSettings;
use crate::objects::Objects;
use crate::options::Options;
use crate::plot;
use crate::program::Program;
use crate::report::{self, Measurement, Results};
use crate::slow_disk::Wrapper;
use crate::stalls;
use crate::targets;
use crate::tls;

/// Returns how many measurements failed.
pub fn run_to_end(options: Options) -> anyhow::Result<usize> {
    let runtime = if options.threads == 1 {
        // A single-threaded runtime needs the least CPU, because no thread has to wake another.
        tokio::runtime::Builder::new_current_thread().enable_all().build()
    } else {
        tokio::runtime::Builder::new_multi_thread()
            .worker_threads(options.threads)
            .enable_all()
            .build()
    };
    let runtime = runtime.context("start the client's runtime")?;
    // The nodes belong to this future, so dropping it on a signal stops them.
    runtime.block_on(async {
        tokio::select! {
            result = run(&options) => result,
            signal = interrupted() => bail!("stopped by {}", signal?),
        }
    })
}

async fn interrupted() -> anyhow::Result<&'static str> {
    use tokio::signal::unix::{SignalKind, signal};
    let mut terminate = signal(SignalKind::terminate()).context("watch for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("watch for SIGINT")?;
    tokio::select! {
        _ = terminate.recv() => Ok("SIGTERM"),
        _ = interrupt.recv() => Ok("SIGINT"),
    }
}

async fn run(options: &Options) -> anyhow::Result<usize> {
    let mut programs = Vec::new();
    for path in &options.etcds {
        programs.push(Program::etcd(path, &options.etcd_args)?);
    }
    programs.push(Program::ours(&options.ours, &options.ours_args)?);
    let labels: Vec<String> = programs.iter().map(|program| program.label.clone()).collect();
    if let Some(twice) = labels
        .iter()
        .enumerate()
        .find(|(at, label)| labels[..*at].contains(label))
    {
        bail!("two servers would both be called {:?}; give each version once", twice.1);
    }

    fs::create_dir_all(&options.dir).with_context(|| format!("create {}", options.dir.display()))?;
    let scratch = tempfile::Builder::new()
        .prefix("certs-")
        .tempdir_in(&options.dir)
        .context("make a directory")?;
    let material = if options.tls || options.peer_tls {
        Some(tls::generate(&scratch.path().canonicalize()?)?)
    } else {
        None
    };
    let settings = ClusterSettings {
        clients: material.clone().filter(|_| options.tls),
        peers: material.filter(|_| options.peer_tls),
        election: options.election,
        round_trip: options.round_trip,
        sites: options.sites,
        users: options.users,
        ..ClusterSettings::default()
    };
    let slows_a_disk = options.workloads.iter().any(|workload| workload.slows_a_disk());
    let wrapper = slows_a_disk.then(|| Wrapper::compile(scratch.path())).transpose()?;
    let values = Values::new();
    let mut results = Results::new(labels, Environment::detect(options));

    for round in 0..options.rounds {
        for &workload in &options.workloads {
            let settings = ClusterSettings {
                wrapper: wrapper.clone().filter(|_| workload.slows_a_disk()),
                volume_bytes: workload.needs_volumes().then(|| options.sizes.volume_bytes()),
                ..settings.clone()
            };
            let mut order: Vec<&Program> = programs.iter().collect();
            if round % 2 == 1 {
                order.reverse();
            }
            for program in order {
                if !workload.runs_on(program) {
                    results.note_absent(workload, &program.label);
                    continue;
                }
                eprint!(
                    "round {} of {}: {:16} {:12} ",
                    round + 1,
                    options.rounds,
                    workload.name(),
                    program.label
                );
                let began = Instant::now();
                let program = if workload.is_v2() {
                    &program.clone().with_v2()
                } else {
                    program
                };
                let cluster = Cluster::start(program, &options.dir, options.members, &settings).await;
                let failure = match cluster {
                    Ok(cluster) => {
                        run_workload(options, &values, cluster, workload, round, &program.label, &mut results)
                            .await
                            .err()
                    }
                    Err(error) => Some(error),
                };
                eprintln!("{:5.1} s", began.elapsed().as_secs_f64());
                if let Some(error) = failure {
                    eprintln!("  failed: {error:#}");
                    results.failures.push(format!(
                        "{}, {}, round {}: {error:#}",
                        workload.name(),
                        program.label,
                        round + 1
                    ));
                }
            }
        }
    }

    if let Some(path) = &options.json {
        let text = serde_json::to_string_pretty(&report::json(&results)).context("write JSON")?;
        fs::write(path, text).with_context(|| format!("write {}", path.display()))?;
    }
    if let Some(path) = &options.plot {
        fs::write(path, plot::svg(&results)?).with_context(|| format!("write {}", path.display()))?;
    }
    print!("{}", report::render(&results, options.markdown));
    if options.targets {
        print!("\n{}", targets::render(&results, options.markdown));
    }
    if options.stalls && options.workloads != [Workload::Timeline] {
        print!("\n{}", stalls::render(&results, options.markdown));
    }
    Ok(results.failures.len())
}

async fn run_workload(
    options: &Options,
    values: &Values,
    cluster: Cluster,
    workload: Workload,
    round: usize,
    server: &str,
    results: &mut Results,
) -> anyhow::Result<()> {
    let mut bench = Bench {
        options,
        values: values.clone(),
        objects: Objects::new(options.encrypted)?,
        cluster,
        workload,
        rate: None,
        samples: Vec::new(),
        timeline: None,
    };
    let mut result = dispatch::run(&mut bench).await;
    if let Err(dead) = bench.cluster.check_alive() {
        result = Err(dead); // report why the server exited, not the clients' errors that followed
    }
    let server = server.to_owned();
    results
        .timelines
        .extend(bench.timeline.map(|timeline| (server.clone(), timeline)));
    results
        .measured
        .extend(bench.samples.into_iter().map(|sample| Measurement {
            round,
            server: server.clone(),
            sample,
        }));
    result
}
