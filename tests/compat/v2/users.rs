//! Users and roles of the v2 API, and what they may do with keys.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::{Call, Sides};

/// `USER:PASSWORD METHOD target [| body]`, in order; `-` is a caller without a user. `ALIGN` brings both servers to the
/// same index, because in etcd changes of users and roles have an index, too.
const SCRIPT: &str = r#"
- GET /v2/auth/enable
- GET /v2/auth/users
- GET /v2/auth/users/
- GET /v2/auth/roles
- GET /v2/auth/users/x
- GET /v2/auth/roles/x
- GET /v2/auth/users/x/y
- GET /v2/auth/enable/
- GET /v2/auth
- GET /v2/auth/other
- POST /v2/auth/users
- POST /v2/auth/roles/x
- POST /v2/auth/enable
- PUT /v2/auth/enable
- DELETE /v2/auth/enable
- PUT /v2/auth/users/root | {"user":"root"}
- PUT /v2/auth/users/root | {"user":"other","password":"x"}
- PUT /v2/auth/users/root | {
- PUT /v2/auth/users/root
- PUT /v2/auth/users/root | {"user":"root","password":"secret","more":1}
- GET /v2/auth/users/root
- PUT /v2/auth/users/alice | {"user":"alice","password":"a"}
- PUT /v2/auth/users/alice | {"user":"alice"}
- PUT /v2/auth/users/alice | {"user":"alice"}
- PUT /v2/auth/users/alice | {"user":"alice","password":"b"}
- PUT /v2/auth/users/alice | {"user":"alice","password":"b","roles":["r"]}
- PUT /v2/auth/users/bob | {"user":"bob","password":"b","roles":["r","missing"]}
- GET /v2/auth/users/bob
- GET /v2/auth/users
- PUT /v2/auth/users/alice | {"user":"alice","grant":["z","r"]}
- PUT /v2/auth/users/alice | {"user":"alice","grant":["z"]}
- PUT /v2/auth/users/alice | {"user":"alice","revoke":["y"]}
- PUT /v2/auth/users/alice | {"user":"alice","revoke":["z"]}
- PUT /v2/auth/users/alice | {"user":"alice","roles":["r"],"grant":["q"]}
- PUT /v2/auth/users/carl | {"user":"carl","grant":["q"]}
- PUT /v2/auth/roles/r | {"role":"r","permissions":{"kv":{"read":["/a","/b/*","/<c>*"],"write":["/b/*"]}}}
- PUT /v2/auth/roles/r | {"role":"r"}
- PUT /v2/auth/roles/r | {"role":"r","grant":{"kv":{"read":["/0"]}},"permissions":{"kv":{"read":["/1"]}}}
- PUT /v2/auth/roles/r | {"role":"r","grant":{"kv":{"read":["/0"]}}}
- PUT /v2/auth/roles/r | {"role":"r","grant":{"kv":{"read":["/0"]}}}
- PUT /v2/auth/roles/r | {"role":"r","grant":{"kv":{"write":["/b/*"]}}}
- PUT /v2/auth/roles/r | {"role":"r","revoke":{"kv":{"read":["/0","/none"]}}}
- PUT /v2/auth/roles/r | {"role":"r","revoke":{"kv":{"read":["/none"]}}}
- PUT /v2/auth/roles/other | {"role":"r"}
- PUT /v2/auth/roles/root | {"role":"root"}
- DELETE /v2/auth/roles/root
- PUT /v2/auth/roles/empty | {"role":"empty"}
- GET /v2/auth/roles/empty
- GET /v2/auth/roles/r
- GET /v2/auth/roles
- DELETE /v2/auth/roles/none
- DELETE /v2/auth/users/none
- DELETE /v2/auth/roles/empty
- DELETE /v2/auth/users/bob
ALIGN
- PUT /v2/keys/a | value=1
- PUT /v2/keys/b/c | value=2
- PUT /v2/auth/enable
- PUT /v2/auth/enable
root:secret PUT /v2/auth/enable
root:wrong GET /v2/auth/users
none:wrong GET /v2/auth/users
alice:b GET /v2/auth/users
- GET /v2/auth/enable
- GET /v2/auth/roles
- GET /v2/members/xx
- POST /v2/members
alice:b DELETE /v2/members/12
root:secret DELETE /v2/members/12
root:secret GET /v2/auth/roles
root:secret DELETE /v2/auth/users/root
ALIGN
- GET /v2/keys/a
- PUT /v2/keys/a | value=3
alice:wrong GET /v2/keys/a
none:b GET /v2/keys/a
alice:b GET /v2/keys/a
alice:b GET /v2/keys/a/
alice:b GET /v2/keys/a?recursive=true
alice:b PUT /v2/keys/a | value=4
alice:b GET /v2/keys/b
alice:b GET /v2/keys/b/
alice:b GET /v2/keys/b/?recursive=true
alice:b PUT /v2/keys/b/c | value=5
alice:b POST /v2/keys/b/q | value=6
alice:b DELETE /v2/keys/b/q?recursive=true
alice:b GET /v2/keys
alice:b GET /v2/keys/
root:secret GET /v2/keys?sorted=true
root:secret GET /v2/keys/?recursive=true&sorted=true
root:secret PUT /v2/auth/roles/guest | {"role":"guest","revoke":{"kv":{"read":["/*"],"write":["/*"]}}}
root:secret PUT /v2/auth/roles/guest | {"role":"guest","grant":{"kv":{"read":["/a"]}}}
ALIGN
- GET /v2/keys/a
- PUT /v2/keys/a | value=7
- GET /v2/keys/b
- HEAD /v2/keys/b
- GET /v2/machines/
root:secret PUT /v2/auth/users/alice | {"user":"alice","password":"new"}
ALIGN
alice:b GET /v2/keys/a
alice:new GET /v2/keys/a
root:secret DELETE /v2/auth/enable
root:secret DELETE /v2/auth/enable
ALIGN
- DELETE /v2/keys/b?recursive=true
"#;

pub fn agree(two: &mut Sides) -> Result<(), String> {
    let differ: Vec<_> = SCRIPT
        .lines()
        .filter(|line| !line.is_empty())
        .filter_map(|line| match line {
            "ALIGN" => {
                align(two);
                None
            }
            line => two.query(&parse(line)).err(),
        })
        .collect();
    if differ.is_empty() {
        Ok(())
    } else {
        Err(differ.join("\n"))
    }
}

fn parse(line: &str) -> Call {
    let (request, body) = line.split_once(" | ").unwrap_or((line, ""));
    let mut words = request.split(' ');
    let mut word = || words.next().unwrap();
    let user = word();
    let method = word();
    let target = word();
    let methods = ["GET", "PUT", "POST", "DELETE", "HEAD"];
    let method = methods.into_iter().find(|known| *known == method).unwrap();
    let mut query = Call::new(method, target);
    if target.starts_with("/v2/keys") && !body.is_empty() {
        query = query.form(body);
    } else {
        query.body = body.into();
    }
    if user != "-" {
        let credentials = format!("Basic {}", STANDARD.encode(user));
        query.headers.push(("Authorization", credentials));
    }
    query
}

fn align(two: &mut Sides) {
    let write = parse("root:secret PUT /v2/keys/aligned | value=1");
    let mut indexes = [0, 0];
    while indexes[0] != indexes[1] || indexes[0] == 0 {
        for (index, side) in indexes.iter_mut().zip([&mut two.ours, &mut two.etcd]) {
            let response = side.query(&parse("root:secret GET /v2/keys"));
            *index = response.header("x-etcd-index").unwrap().parse().unwrap();
        }
        let behind = if indexes[0] < indexes[1] {
            &mut two.ours
        } else {
            &mut two.etcd
        };
        for _ in 0..u64::abs_diff(indexes[0], indexes[1]) {
            assert!(behind.query(&write).status < 300);
        }
    }
    // Both have written the key last at the same index now, and neither has it.
    for side in [&mut two.ours, &mut two.etcd] {
        side.query(&write);
        side.query(&parse("root:secret DELETE /v2/keys/aligned"));
    }
}
