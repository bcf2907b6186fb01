//! Requests that random sequences hardly reach, and what well-known tutorials do.

use std::time::Duration;

use super::{Call, Sides};

const FORM: &str = "application/x-www-form-urlencoded";

/// `METHOD path [| form]`, in order.
const TOUR: &str = "
GET /v2/keys
PUT /v2/keys/message | value=Hello world
GET /v2/keys/message
PUT /v2/keys/message | value=Hello etcd
DELETE /v2/keys/message
GET /v2/keys/message
PUT /v2/keys/foo | value=bar&ttl=500
GET /v2/keys/foo
PUT /v2/keys/foo | value=bar&ttl=&prevExist=true
PUT /v2/keys/foo | value=bar&ttl=500
PUT /v2/keys/foo | ttl=500&refresh=true&prevExist=true
PUT /v2/keys/foo | ttl=500&refresh=true
PUT /v2/keys/none | ttl=500&refresh=true
PUT /v2/keys/none | ttl=500&refresh=true&prevExist=false
POST /v2/keys/queue | value=Job1
POST /v2/keys/queue | value=Job2
POST /v2/keys/queue | value=Job3&noValueOnSuccess=true
GET /v2/keys/queue?recursive=true&sorted=true
PUT /v2/keys/dir | ttl=300&dir=true
PUT /v2/keys/dir | ttl=300&dir=true&prevExist=true
PUT /v2/keys/dir/asdf | value=1
PUT /v2/keys/cas | value=one
PUT /v2/keys/cas?prevExist=false | value=three
PUT /v2/keys/cas?prevValue=two | value=three
PUT /v2/keys/cas?prevValue=one | value=two
PUT /v2/keys/cas?prevIndex=1 | value=two
DELETE /v2/keys/cas?prevValue=two
DELETE /v2/keys/cas?prevIndex=1
PUT /v2/keys/cas | value=one
DELETE /v2/keys/cas?prevValue=two
DELETE /v2/keys/cas?prevValue=one
PUT /v2/keys/made | dir=true
GET /v2/keys/?sorted=true
PUT /v2/keys/foo_dir/foo | value=bar
GET /v2/keys/?recursive=true&sorted=true
DELETE /v2/keys/foo_dir?dir=true
DELETE /v2/keys/foo_dir?recursive=true
DELETE /v2/keys/made?dir=true
PUT /v2/keys/_message | value=Hello hidden world
PUT /v2/keys/message | value=Hello world
GET /v2/keys/?sorted=true
GET /v2/keys/_message
";

/// Requests that are wrong, or look so.
const EDGES: &str = "
GET /v2/keys/a?x=1;y=2
GET /v2/keys/a?x=%zz
GET /v2/keys//a//b?x=1
GET /v2/keys/a/./b
PUT /v2/keys/a/../b?value=3
PUT /v2/keys/%2Fx%2F%2Fy?value=1
PUT /v2/keys/x%2Fy?value=1
PUT /v2/keys/a%00b?value=%ff
PUT /v2/keys/%20%20?value=+
PUT /v2/keys/a+b?value=a+b
PUT /v2/keys/q%3Fa%23%25?value=1
GET /v2/keys/?recursive=true&sorted=true
PUT /v2/keys/t4?ttl=-1
PUT /v2/keys/t4?ttl=1.5
PUT /v2/keys/t4?prevIndex=
PUT /v2/keys/t4?prevIndex=%2B1
PUT /v2/keys/t4?prevIndex=0x1
PUT /v2/keys/t4?prevIndex=99999999999999999999
PUT /v2/keys/t4?prevExist=
PUT /v2/keys/t4?prevExist=yes
PUT /v2/keys/t4?prevExist=false&prevIndex=77&value=9
PUT /v2/keys/t4?prevExist=true&prevValue=9&value=10
PUT /v2/keys/t4?prevValue=&value=1
PUT /v2/keys/t4?refresh=true&value=1&ttl=100
PUT /v2/keys/t4?refresh=true
PUT /v2/keys/t4?refresh=x
PUT /v2/keys/t4?value=1&value=2&dir=true&dir=x
PUT /v2/keys/t4?wait=true&value=1
HEAD /v2/keys/t4?wait=true
HEAD /v2/keys/t4
HEAD /v2/keys/nothing
DELETE /v2/keys/t4 | prevValue=zz
GET /v2/keys?quorum=true&wait=true&sorted=true
GET /v2/keys/t4?wait=maybe
GET /v2/keys/t4?wait=true&waitIndex=x
GET /v2/keys/t4?recursive=&sorted=true
GET /v2/keys/t4?sorted=2
GET /v2/keys/t4?quorum=TRUE&stream=oui
POST /v2/keys | value=at the root
POST /v2/keys/ | value=at the root
PUT /v2/keys | value=1
DELETE /v2/keys?recursive=true
DELETE /v2/keys/?prevValue=1
PUT /v2/keys/a/b/c/d/e/f/g/h/i/j/k/l/m/n/o/p/q/r/s/t/u/v/w/x/y/z | value=deep
GET /v2/keys/a?recursive=true
PUT /v2/keys/a/b | value=1
PUT /v2/keys/x/y/z | value=1
PUT /v2/keys/x/y/z/z | dir=true
DELETE /v2/keys/x/y/z
POST /v2/keys/x/y | value=1
GET /v2/keys/x/y/z
PATCH /v2/keys/a
OPTIONS /v2/keys/a
GET /v2/keysx
GET /v2
GET /v2/
GET /v2/machines/
PUT /v2/machines
GET /v2/stats/xx
GET /v2/stats/self/
POST /v2/stats/store
GET /v2/members/xx
DELETE /v2/members
DELETE /v2/members/
DELETE /v2/members/zz
DELETE /v2/members/12
PATCH /v2/members
POST /v2/members | x
";

fn parse(line: &str) -> Call {
    let (request, form) = match line.split_once(" | ") {
        Some((request, form)) => (request, Some(form.replace(' ', "+"))),
        None => (line, None),
    };
    let (method, target) = request.split_once(' ').unwrap();
    let methods = ["GET", "PUT", "POST", "DELETE", "HEAD", "PATCH", "OPTIONS"];
    let method = methods.into_iter().find(|known| *known == method).unwrap();
    let query = Call::new(method, target);
    match form {
        Some(form) => query.form(form),
        None => query,
    }
}

fn typed(kind: &str, body: &str, mut query: Call) -> Call {
    query.headers.push(("Content-Type", kind.to_owned()));
    query.body = body.into();
    query
}

pub fn agree(two: &mut Sides) -> Result<(), String> {
    let lines = TOUR.lines().chain(EDGES.lines()).filter(|line| !line.is_empty());
    let differ: Vec<_> = lines.filter_map(|line| two.query(&parse(line)).err()).collect();
    if !differ.is_empty() {
        return Err(differ.join("\n"));
    }
    let put = || Call::new("PUT", "/v2/keys/b");
    for (kind, body) in [
        ("application/json", r#"{"value":"x"}"#),
        ("x/", "value=1"),
        (";", "value=1"),
        ("", "value=1"),
        ("text/plain", "value=1"),
        (FORM, "value=%zz"),
        (FORM, "value=1;ttl=2"),
        ("application/x-www-form-urlencoded; charset=utf-8", "value=1"),
    ] {
        two.query(&typed(kind, body, put()))?;
    }
    for (method, target) in [("POST", "/v2/members"), ("PUT", "/v2/members/12")] {
        for body in [
            "",
            "{",
            "x",
            r#"{"peerURLs":3}"#,
            r#"{"peerURLs":["http://a:1",2]}"#,
            r#"{"peerURLs":[]}"#,
            "{}",
            r#"{"peerURLs":["x"]}"#,
            r#"{"peerURLs":["http://a"]}"#,
            r#"{"peerURLs":["http://a:1/x"]}"#,
        ] {
            two.query(&typed(
                "application/json; charset=utf-8",
                body,
                Call::new(method, target),
            ))?;
        }
    }
    for bytes in [(10 << 20) - 40, 10 << 20] {
        let value = "v".repeat(bytes);
        two.query(&put().form(format!("value={value}&noValueOnSuccess=true")))?;
    }
    two.query(&put().form("value=small&noValueOnSuccess=1"))?;
    waits(two)?;
    expiry(two)?;
    history(two)
}

/// Clients that wait get the first event that concerns them, also from the past.
fn waits(two: &mut Sides) -> Result<(), String> {
    let index = two.ours.index();
    for line in [
        "PUT /v2/keys/w/a | value=1",
        "PUT /v2/keys/w/a | ttl=500&refresh=true",
        "PUT /v2/keys/w/_h | value=1",
        "PUT /v2/keys/w/b | value=2",
        "DELETE /v2/keys/w?recursive=true",
    ] {
        two.query(&parse(line))?;
    }
    for (path, recursive) in [("w/a", false), ("w", true), ("w", false), ("w/b", false), ("", true)] {
        for since in index + 1..index + 6 {
            let target = format!("/v2/keys/{path}?wait=true&recursive={recursive}&waitIndex={since}");
            two.wait(&target)?;
        }
    }
    two.end_waits()?;
    let later = two.ours.index() + 3;
    two.wait(&format!("/v2/keys/w/a?wait=true&waitIndex={later}"))?;
    two.wait("/v2/keys/w?wait=true&recursive=true&stream=true")?;
    for value in 0..4 {
        two.query(&parse(&format!("PUT /v2/keys/w/a | value={value}")))?;
    }
    two.end_waits()
}

/// Keys with a TTL expire on both servers, in the same order and with the same indexes.
fn expiry(two: &mut Sides) -> Result<(), String> {
    for target in ["e?recursive=true&stream=true", "e/soon/in?stream=true", "e/late?"] {
        two.wait(&format!("/v2/keys/{target}&wait=true").replace("?&", "?"))?;
    }
    for line in [
        "PUT /v2/keys/e/soon | dir=true&ttl=1",
        "PUT /v2/keys/e/soon/in | value=1",
        "PUT /v2/keys/e/late | value=1&ttl=2",
        "PUT /v2/keys/e/now | value=1&ttl=0",
    ] {
        two.query(&parse(line))?;
    }
    std::thread::sleep(Duration::from_millis(3200));
    two.query(&parse("GET /v2/keys/e?recursive=true&sorted=true"))?;
    two.end_waits()
}

/// Only the last thousand events are known.
fn history(two: &mut Sides) -> Result<(), String> {
    let first = two.ours.index();
    for _ in 0..1001 {
        two.query(&parse("PUT /v2/keys/many | value=1"))?;
    }
    for since in [1, first, first + 1] {
        two.query(&Call::new("GET", format!("/v2/keys/many?wait=true&waitIndex={since}")))?;
    }
    two.wait(&format!("/v2/keys/many?wait=true&waitIndex={}", first + 2))?;
    two.end_waits()
}
