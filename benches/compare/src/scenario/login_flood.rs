//! Sends wrong passwords at a fixed rate. Measures how that affects puts, and the first logins of other users.
//!
//! The baseline has as many invalid reads in place of the logins, because sending takes CPU time, too. A failed put or
//! login is a figure and not an error, because a server that hashes every password may stop serving.

use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use bytes::Bytes;
use quorate_load::closed_loop::{Latencies, Limit};
use quorate_load::grpc::{CallError, Caller, Endpoint, Rpc, frame};
use quorate_types::proto::etcdserverpb::{
    AuthUserAddRequest, AuthUserAddResponse, AuthenticateRequest, AuthenticateResponse, RangeRequest,
};
use tokio::net::TcpSocket;
use tokio::task::JoinSet;

use crate::bench::{Bench, put};

/// Names of the figures that have targets.
pub const P99_RATIO: &str = "put p99 meanwhile / before";
pub const LONGEST_LOGIN: &str = "longest valid login, ms";
pub const FAILED: &str = "failed puts and valid logins";

const FLOODED_USER: &str = "flooded";
const OTHER_USERS: [&str; 3] = ["first", "second", "third"];
const PASSWORD: &str = "valid";
const PUT_PAUSE: Duration = Duration::from_millis(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

pub async fn run(bench: &mut Bench<'_>) -> anyhow::Result<()> {
    add_users(bench).await?;
    let options = bench.options;
    let mut writer = Caller::connect(&bench.cluster.any()).await?;
    let anonymous = Endpoint {
        token: None,
        ..bench.cluster.any()
    };
    let mut user = Caller::connect(&anonymous).await?;
    let flood = Flood::connect(&anonymous, options.sizes.login_rate).await?;

    let before = tokio::select! {
        Err(error) = flood.send(Rpc::Range, |_| frame(&RangeRequest::default())) => return Err(error),
        before = puts(&mut writer, options.sizes.warm_up, options.limit) => before,
    };
    let wrong_login = |number| frame(&login(FLOODED_USER, &format!("wrong {number}")));
    let measure = async {
        let meanwhile = puts(&mut writer, options.sizes.warm_up, options.limit).await;
        (meanwhile, valid_logins(&mut user).await)
    };
    let (meanwhile, logins) = tokio::select! {
        Err(error) = flood.send(Rpc::Authenticate, wrong_login) => return Err(error),
        measured = measure => measured,
    };

    let [p99_before] = before.latencies.quantiles([0.99]);
    let [p99_meanwhile] = meanwhile.latencies.quantiles([0.99]);
    let [longest_login] = logins.latencies.quantiles([1.0]);
    bench.record(vec![
        ("put p99 before, µs", p99_before),
        ("put p99 meanwhile, µs", p99_meanwhile),
        (P99_RATIO, p99_meanwhile / p99_before),
        (LONGEST_LOGIN, longest_login / 1e3),
        (FAILED, f64::from(before.failed + meanwhile.failed + logins.failed)),
        ("wrong logins per second", f64::from(options.sizes.login_rate)),
    ]);
    Ok(())
}

async fn add_users(bench: &mut Bench<'_>) -> anyhow::Result<()> {
    let mut caller = Caller::connect(&bench.cluster.any()).await?;
    for name in OTHER_USERS.into_iter().chain([FLOODED_USER]) {
        let request = AuthUserAddRequest {
            name: name.to_owned(),
            password: PASSWORD.to_owned(),
            ..Default::default()
        };
        let _: AuthUserAddResponse = caller.unary(Rpc::UserAdd, &request).await?;
    }
    if !bench.options.users {
        bench.cluster.enable_auth().await.context("enable authentication")?;
    }
    Ok(())
}

fn login(name: &str, password: &str) -> AuthenticateRequest {
    AuthenticateRequest {
        name: name.to_owned(),
        password: password.to_owned(),
    }
}

/// The latencies of some calls, including those that failed.
#[derive(Default)]
struct Timings {
    latencies: Latencies,
    failed: u32,
}

impl Timings {
    async fn time<T>(&mut self, call: impl Future<Output = anyhow::Result<T>>) {
        let began = Instant::now();
        let result = tokio::time::timeout(REQUEST_TIMEOUT, call).await;
        self.latencies.record(began.elapsed());
        self.failed += u32::from(!matches!(result, Ok(Ok(_))));
    }
}

/// Puts until the limit, or until a put fails.
async fn puts(caller: &mut Caller, warm_up: Duration, limit: Limit) -> Timings {
    tokio::time::sleep(warm_up).await;
    let began = Instant::now();
    let mut timings = Timings::default();
    loop {
        timings.time(put(caller, "/login-flood".into(), "v".into())).await;
        let is_complete = match limit {
            Limit::Time(length) => began.elapsed() >= length,
            Limit::Ops(ops) => timings.latencies.len() as u64 >= ops,
        };
        if is_complete || timings.failed > 0 {
            return timings;
        }
        tokio::time::sleep(PUT_PAUSE).await;
    }
}

async fn valid_logins(caller: &mut Caller) -> Timings {
    let mut timings = Timings::default();
    for name in OTHER_USERS {
        let request = login(name, PASSWORD);
        timings
            .time(caller.unary::<AuthenticateResponse>(Rpc::Authenticate, &request))
            .await;
    }
    timings
}

struct Flood {
    callers: Vec<Caller>,
    interval: Duration,
}

impl Flood {
    /// Connects from eight loopback addresses, because a server may limit the logins of each address.
    async fn connect(endpoint: &Endpoint, per_second: u32) -> anyhow::Result<Self> {
        let mut callers = Vec::new();
        for source in (2..10).map(|host| Ipv4Addr::new(127, 0, 0, host)) {
            let socket = TcpSocket::new_v4().context("open a socket")?;
            socket
                .bind((source, 0).into())
                .with_context(|| format!("bind to {source}"))?;
            let tcp = socket.connect(endpoint.addr).await.context("connect to the server")?;
            callers.push(Caller::over(tcp, endpoint).await?);
        }
        Ok(Self {
            callers,
            interval: Duration::from_secs(1) / per_second,
        })
    }

    /// Sends requests without waiting for their responses. Fails unless the server rejects them.
    async fn send(&self, rpc: Rpc, request: impl Fn(usize) -> Bytes) -> anyhow::Result<Infallible> {
        let mut ticks = tokio::time::interval(self.interval);
        let mut in_flight = JoinSet::new();
        let mut sent = 0;
        loop {
            tokio::select! {
                            _ = ticks.tick() => {
                                let mut caller = self.callers[sent % self.callers.len()].clone();
            let body = request(sent);
                                in_flight.spawn(async move { caller.unary_raw(rpc, body).await });
                                sent += 1;
                            }
                            Some(result) = in_flight.join_next() => match result.context("a client died")? {
                                Ok(_) => bail!("{rpc:?}: the server accepted an invalid request"),
                                Err(CallError::Status { .. }) => {}
                                Err(CallError::Transport(error)) => return Err(error),
                            },
                        }
        }
    }
}
