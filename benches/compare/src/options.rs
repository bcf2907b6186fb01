//! The settings of a run, with all defaults filled in.

use std::path::PathBuf;
use std::time::Duration;

use quorate_load::closed_loop::Limit;

use crate::catalogue::Workload;
use crate::cluster::Via;
use crate::data_sizes::DataSizes;

#[derive(Clone, Debug)]
pub struct Options {
    pub etcds: Vec<PathBuf>,
    pub ours: PathBuf,
    pub etcd_args: Vec<String>,
    pub ours_args: Vec<String>,
    pub members: usize,
    pub via: Via,
    pub election: Option<Duration>,
    pub round_trip: Option<Duration>,
    /// The members are on [three sites](crate::sites), and the round trip is that between sites.
    pub sites: bool,
    pub workloads: Vec<Workload>,
    pub clients: Vec<usize>,
    /// The rates of the paced workloads, instead of their own.
    pub rates: Option<Vec<usize>>,
    pub conns: Option<usize>,
    pub threads: usize,
    pub rounds: usize,
    pub limit: Limit,
    pub sizes: DataSizes,
    /// Kubernetes' objects are replaced by random bytes.
    pub encrypted: bool,
    pub tls: bool,
    pub peer_tls: bool,
    pub users: bool,
    pub targets: bool,
    /// Prints the table of `--stalls`, and runs each paced workload at its first rate only.
    pub stalls: bool,
    pub quick: bool,
    pub dir: PathBuf,
    pub markdown: bool,
    pub json: Option<PathBuf>,
    pub plot: Option<PathBuf>,
    pub apiserver: Option<PathBuf>,
}
