//! `/v2/stats`: this member, the leader's followers, and the operations on keys.

use std::fmt::Write;
use std::time::SystemTime;

use axum::response::Response;
use jiff::Timestamp;
use quorate_store::tables::v2::json::text;
use quorate_types::MemberId;
use quorate_types::go::GoDuration;

use super::{V2, response};
use crate::member::Member;

impl V2 {
    pub(super) fn own_stats(&self, member: &Member) -> Response {
        let leader = member.node.leader();
        let state = match leader {
            Some(leader) if leader == member.id.0 => "StateLeader",
            Some(_) => "StateFollower",
            None => "StateCandidate",
        };
        let leader_age = leader.and_then(|_| member.node.leader_age()).unwrap_or_default();
        let name = member.store.member(member.id).map(|own| own.name).unwrap_or_default();
        let mut body = String::from(r#"{"name":"#);
        text(&mut body, name.as_bytes());
        let _ = write!(
            body,
            r#","id":"{}","state":"{state}","startTime":"{}","leaderInfo":{{"leader":"{:x}","uptime":"{}","startTime":"{}"}}"#,
            member.id,
            time_of(self.started),
            leader.unwrap_or_default(),
            GoDuration(leader_age),
            time_of(SystemTime::now() - leader_age),
        );
        for (name, appends) in [("recv", &self.peers.received), ("send", &self.peers.sent)] {
            let _ = write!(body, r#","{name}AppendRequestCnt":{}"#, appends.count());
            let (messages, bytes) = appends.rates();
            if messages > 0.0 {
                let _ = write!(body, r#","{name}PkgRate":{messages},"{name}BandwidthRate":{bytes}"#);
            }
        }
        body.push('}');
        response::json(200, body)
    }

    pub(super) fn leader_stats(&self, member: &Member) -> Response {
        if member.node.leader() != Some(member.id.0) {
            return response::error(403, "not current leader");
        }
        let mut body = format!(r#"{{"leader":"{}","followers":{{"#, member.id);
        let members = member.store.members();
        for (nth, follower) in members.iter().filter(|other| other.id != member.id.0).enumerate() {
            let peer = self.peers.peer(follower.id);
            let delays = peer.stats.delays();
            let (succeeded, failed) = peer.stats.counts();
            let _ = write!(
                body,
                r#"{}"{}":{{"latency":{{"current":{},"average":{},"standardDeviation":{},"minimum":{},"maximum":{}}},"counts":{{"fail":{failed},"success":{succeeded}}}}}"#,
                if nth > 0 { "," } else { "" },
                MemberId(follower.id),
                delays.last,
                delays.average(),
                delays.deviation(),
                delays.min,
                delays.max,
            );
        }
        body.push_str("}}");
        response::json(200, body)
    }

    pub(super) fn store_stats(&self) -> Response {
        response::json(200, self.counts.json(self.waiters.count()))
    }
}

fn time_of(time: SystemTime) -> String {
    Timestamp::try_from(time)
        .map(|time| time.to_string())
        .unwrap_or_default()
}
