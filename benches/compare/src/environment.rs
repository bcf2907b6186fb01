//! Describes the machine and the settings at the top of the report.

use quorate_load::closed_loop::Limit;

use crate::options::Options;

/// If the load average per core is above this before a run, other programs use the machine.
const BUSY: f64 = 0.3;

/// The machine and the settings of a run, as lines of the report.
pub struct Environment {
    pub lines: Vec<String>,
    pub threads: usize,
    pub clients_max: usize,
    pub members: usize,
}

impl Environment {
    pub fn detect(options: &Options) -> Self {
        let machine = quorate_os::machine::describe();
        let cores = std::thread::available_parallelism().map_or(0, std::num::NonZero::get);
        let mut lines = vec![format!(
            "{cores} cores ({}), {}, load average at the start {}",
            machine.cpu_model.as_deref().unwrap_or("unknown"),
            machine.system,
            machine.load_average.as_deref().unwrap_or("unknown"),
        )];
        let window = match options.limit {
            Limit::Time(length) => format!("windows of {} s", length.as_secs_f64()),
            Limit::Ops(ops) => format!("windows of {ops} operations"),
        };
        let conns = options
            .conns
            .map_or("one connection per 100 clients".to_owned(), |conns| {
                format!("{conns} connections")
            });
        lines.push(format!(
            "medians of {} round(s), order reversed every other round; {window}; clients on {conns}, {} client thread(s); TLS {}",
            options.rounds,
            options.threads,
            if options.tls { "on, with client certificates" } else { "off" },
        ));
        lines.push(
            "excluded: start, loading, a warm-up before each window (none for list-cold*). included: CPU until the \
             server is idle again, peak resident memory (anonymous + file) within the window"
                .to_owned(),
        );
        lines.push(
            "same for all: fresh data directory per workload, quota 128 GiB, default snapshot-count, fsync on, loopback, \
             static bootstrap"
                .to_owned(),
        );
        lines.push(format!(
            "{} member(s); clients connected to {}; election timeout {}; TLS between members {}; round trip between them \
             {}. CPU is of all members \
             together, peak MiB of the largest",
            options.members,
            if options.members == 1 { "it" } else { options.via.words() },
            options.election.map_or("the default".to_owned(), |timeout| format!(
                "{} ms",
                timeout.as_millis()
            )),
            if options.peer_tls { "on, mutual" } else { "off" },
            options.round_trip.map_or("the loopback's".to_owned(), |round_trip| format!(
                "{} ms",
                round_trip.as_millis()
            )),
        ));
        if options.sites {
            lines.push(
                "three sites (2 + 2 + 1): only links between sites have that round trip; clients log in".to_owned(),
            );
        }
        if quorate_os::fs::is_tmpfs(&options.dir) {
            lines.push(format!(
                "WARNING: {} is a tmpfs, where a sync costs nothing",
                options.dir.display()
            ));
        }
        if machine
            .load_average
            .and_then(|load| load.parse::<f64>().ok())
            .is_some_and(|load| load > BUSY * cores as f64)
        {
            lines.push(
                "WARNING: the machine was already busy; other load raises even the CPU time per operation".to_owned(),
            );
        }
        if options.quick {
            lines.push(
                "QUICK: small data and short windows; a check that everything runs, not a measurement".to_owned(),
            );
        }
        Self {
            lines,
            threads: options.threads,
            clients_max: options.clients.iter().copied().max().unwrap_or(0),
            members: options.members,
        }
    }
}
