//! Replays well-known programs that Debian does not have: the same requests in the same order, with the headers and
//! the encoding of each program. The responses must be the same on both servers.
//!
//! etcd lists a directory in a random order, unless it is asked to sort. So a list that is not sorted has only one
//! entry here.

use quorate_kit::wait;

use super::{Call, LIMIT, Sides, programs};

struct Program {
    name: &'static str,
    headers: &'static [(&'static str, &'static str)],
    /// The `Content-Type` that it sends with these methods, also without a body.
    typed: (&'static [&'static str], &'static str),
    /// `METHOD target [| body]`. A `WAIT` is a `GET` whose response comes later, on a connection of its own. In a target,
    /// `waitIndex=first` is the index of the program's first write, and `first+1` the one after it.
    requests: &'static str,
}

const GO: &[(&str, &str)] = &[("User-Agent", "Go-http-client/1.1"), ("Accept-Encoding", "gzip")];

const PROGRAMS: &[Program] = &[
    Program {
        name: "etcd-browser, a web page",
        headers: &[("Connection", "keep-alive")],
        typed: (&[], ""),
        requests: "
GET /v2/keys/
PUT /v2/keys/browser?dir=true
GET /v2/keys/
PUT /v2/keys/browser/a?value=x+%26+%3Cy%3E+%2B+%C5%BC
GET /v2/keys/browser
PUT /v2/keys/browser/a?value=new
GET /v2/keys/browser/a
PUT /v2/keys/browser/a?dir=true
PUT /v2/keys/browser/a?dir=true
PUT /v2/keys/browser/a/b%20c?value=
GET /v2/keys/browser/a
DELETE /v2/keys/browser/a
DELETE /v2/keys/browser/a/b%20c
GET /v2/keys/browser/a
DELETE /v2/keys/browser?dir=true&recursive=true
GET /v2/keys/
",
    },
    Program {
        name: "confd 0.16, which writes configuration files",
        headers: GO,
        typed: (&["PUT"], "application/x-www-form-urlencoded"),
        requests: "
GET /v2/keys/app/db?quorum=true&recursive=true&sorted=true
PUT /v2/keys/app/db/url | value=postgres%3A%2F%2Fu%3Ap%40h%2Fdb%3Fx%3D1%26y%3D2
PUT /v2/keys/app/upstream/b | value=10.0.0.2%3A80
PUT /v2/keys/app/upstream/a | value=10.0.0.1%3A80
GET /v2/keys/app/db?quorum=true&recursive=true&sorted=true
GET /v2/keys/app/upstream?quorum=true&recursive=true&sorted=true
WAIT /v2/keys/?recursive=true&wait=true&waitIndex=0
PUT /v2/keys/app/upstream/c | value=10.0.0.3%3A80
GET /v2/keys/app/upstream?quorum=true&recursive=true&sorted=true
WAIT /v2/keys/?recursive=true&wait=true&waitIndex=0
DELETE /v2/keys/app?recursive=true
GET /v2/keys/app/upstream?quorum=true&recursive=true&sorted=true
",
    },
    Program {
        name: "etcdkeeper 0.7, a web page with etcd's Go client 2.305",
        headers: GO,
        typed: (&["PUT", "DELETE"], "application/x-www-form-urlencoded"),
        requests: "
GET /v2/members/leader
PUT /v2/keys/keeper/a | value=1
GET /v2/keys/keeper/a?quorum=false&recursive=true&sorted=true
PUT /v2/keys/keeper/b | ttl=500&value=x+%26+%3Cy%3E+%2B+%2541+%C5%BC
GET /v2/keys/keeper/b?quorum=false&recursive=true&sorted=true
PUT /v2/keys/keeper/dir?dir=true
GET /v2/keys/keeper/dir?quorum=false&recursive=true&sorted=true
PUT /v2/keys/keeper/dir | value=1
PUT /v2/keys/keeper/passing?dir=true | ttl=500
PUT /v2/keys/keeper/with%20space/%C3%A4 | value=deep
GET /v2/keys/keeper/with%20space/%C3%A4?quorum=false&recursive=true&sorted=true
PUT /v2/keys/keeper/a/below | value=deep
GET /v2/keys/?quorum=false&recursive=true&sorted=true
GET /v2/keys/keeper/a?quorum=false&recursive=false&sorted=false
GET /v2/keys/keeper/none?quorum=false&recursive=false&sorted=false
DELETE /v2/keys/keeper/a
DELETE /v2/keys/keeper/dir
DELETE /v2/keys/keeper/dir?dir=true&recursive=true
DELETE /v2/keys/keeper?dir=true&recursive=true
GET /v2/keys/keeper?quorum=false&recursive=true&sorted=true
",
    },
    Program {
        name: "etcd's Go client 3.3",
        headers: GO,
        typed: (&["PUT", "POST", "DELETE"], "application/x-www-form-urlencoded"),
        requests: "
PUT /v2/keys/go/a | value=1
PUT /v2/keys/go/a | ttl=500&value=2+%26+%C5%BC
PUT /v2/keys/go/a?prevExist=true | refresh=true&ttl=700&value=
PUT /v2/keys/go/a?prevValue=2+%26+%C5%BC | value=3
PUT /v2/keys/go/a?prevValue=2 | value=3
PUT /v2/keys/go/a?prevIndex=1 | value=3
PUT /v2/keys/go/a?prevExist=false | value=3
PUT /v2/keys/go/none?prevExist=true | value=3
PUT /v2/keys/go/a?noValueOnSuccess=true | value=4
PUT /v2/keys/go/dir?dir=true
PUT /v2/keys/go/dir?dir=true&prevExist=false
POST /v2/keys/go/queue | value=job
POST /v2/keys/go/queue | ttl=500&value=job
GET /v2/keys/go?quorum=false&recursive=true&sorted=true
GET /v2/keys/go?quorum=true&recursive=false&sorted=true
GET /v2/keys/go?recursive=true&wait=true&waitIndex=first
GET /v2/keys/go?recursive=true&wait=true&waitIndex=first+1
GET /v2/keys/go?recursive=true&wait=true&waitIndex=first+2
GET /v2/keys/go/queue?recursive=true&wait=true&waitIndex=first+4
WAIT /v2/keys/go?recursive=true&wait=true&waitIndex=0
WAIT /v2/keys/go/a?recursive=false&wait=true&waitIndex=first+9
PUT /v2/keys/go/a | value=late
DELETE /v2/keys/go/a?prevValue=x
DELETE /v2/keys/go/a?prevIndex=1
DELETE /v2/keys/go/a?prevValue=late
DELETE /v2/keys/go/a
DELETE /v2/keys/go/dir?dir=true
DELETE /v2/keys/go?recursive=true
GET /v2/members
GET /v2/members/leader
DELETE /v2/members/12
",
    },
    Program {
        name: "go-etcd 2.0, the first Go client",
        headers: GO,
        typed: (&["PUT", "POST"], "application/x-www-form-urlencoded; param=value"),
        requests: "
GET /v2/members
PUT /v2/keys/old/a | value=1
PUT /v2/keys/old/a | ttl=500&value=2+%26+%C5%BC
PUT /v2/keys/old/a?prevExist=false | ttl=500&value=2
PUT /v2/keys/old/d?dir=true&prevExist=false
PUT /v2/keys/old/d2?dir=true | ttl=500
PUT /v2/keys/old/d?dir=true&prevExist=true | ttl=500
PUT /v2/keys/old/a?prevExist=true | value=3
POST /v2/keys/old/q | value=job
POST /v2/keys/old/q
PUT /v2/keys/old/a?prevValue=3 | value=4
PUT /v2/keys/old/a?prevValue=3 | value=4
GET /v2/keys/old?quorum=false&recursive=true&sorted=true
GET /v2/keys/old/a?quorum=false&recursive=false&sorted=false
GET /v2/keys/old?recursive=true&wait=true&waitIndex=first
DELETE /v2/keys/old/a?prevValue=3
DELETE /v2/keys/old/a?prevValue=4
DELETE /v2/keys/old/d?dir=true&recursive=false
DELETE /v2/keys/old?dir=false&recursive=false
DELETE /v2/keys/old?dir=false&recursive=true
GET /v2/keys/old?quorum=false&recursive=false&sorted=false
",
    },
    Program {
        name: "node-etcd 7.0",
        headers: &[("accept", "application/json"), ("Connection", "keep-alive")],
        typed: (&["PUT", "POST"], "application/x-www-form-urlencoded"),
        requests: "
PUT /v2/keys/n/a | value=x%20%26%20%C5%BC
PUT /v2/keys/n/a?ttl=500 | value=1
PUT /v2/keys/n/a?prevValue=1 | value=2
PUT /v2/keys/n/a?prevValue=1 | value=3
DELETE /v2/keys/n/a?prevValue=1
POST /v2/keys/n/q | value=job
PUT /v2/keys/n/dir?dir=true
PUT /v2/keys/n/dir?dir=true
GET /v2/keys/n?recursive=true&sorted=true
GET /v2/keys/n?recursive=true&wait=true&waitIndex=first+1
DELETE /v2/keys/n/dir?dir=true
DELETE /v2/keys/n?recursive=true&dir=true
GET /v2/keys/n
",
    },
];

pub fn agree(two: &mut Sides) {
    for program in PROGRAMS {
        let first = two.ours.index() + 1;
        for line in program.requests.lines().filter(|line| !line.is_empty()) {
            let (request, body) = line.split_once(" | ").unwrap_or((line, ""));
            let (method, target) = request.split_once(' ').unwrap();
            let target = with_index(target, first);
            let outcome = match method {
                "WAIT" => two.wait(&target),
                _ => query(two, &program.query(method, target, body)),
            };
            outcome
                .unwrap_or_else(|differs| panic!("the servers disagree on a request of {}\n{differs}", program.name));
        }
        // Before the comparison, because two servers that say nothing are equal, too.
        let waits = &mut two.ours.waits;
        wait::until("a response for all that wait", LIMIT, || {
            waits.iter_mut().all(|wait| !wait.received().is_empty()).then_some(())
        });
        let received = two.end_waits();
        received.unwrap_or_else(|differs| panic!("{} hears something else\n{differs}", program.name));
    }
}

impl Program {
    fn query(&self, method: &str, target: String, body: &str) -> Call {
        let methods = ["GET", "PUT", "POST", "DELETE"];
        let method = methods.into_iter().find(|known| *known == method).unwrap();
        let mut query = Call::new(method, target);
        let headers = self.headers.iter().map(|(name, value)| (*name, (*value).to_owned()));
        query.headers.extend(headers);
        if self.typed.0.contains(&method) {
            query.headers.push(("Content-Type", self.typed.1.to_owned()));
        }
        query.body = body.into();
        query
    }
}

/// Compares the responses without the addresses and ids of the members.
fn query(two: &mut Sides, query: &Call) -> Result<(), String> {
    let [ours, etcd] = [&mut two.ours, &mut two.etcd].map(|side| {
        let response = side.query(query);
        programs::without_addresses(side, response.shown())
    });
    if ours == etcd {
        Ok(())
    } else {
        Err(format!("{query:?}\n  ours {ours}\n  etcd {etcd}"))
    }
}

fn with_index(target: &str, first: u64) -> String {
    let Some((before, later)) = target.split_once("=first") else {
        return target.to_owned();
    };
    let later = later.strip_prefix('+').map_or(0, |later| later.parse().unwrap());
    format!("{before}={}", first + later)
}
