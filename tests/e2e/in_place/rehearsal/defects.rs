//! Defects with which etcd keeps serving, and with which a switch would leave the cluster down or read-only.

use std::fs;

use quorate_kit::ports;
use quorate_types::proto::etcdserverpb::PutRequest;

use super::Rehearsal;
use super::site::{Certificates, Shape, Site, peer_files, self_signed};
use crate::in_place::diverged::{LEASE_RECORD, damage};

#[derive(Clone, Copy, Debug)]
pub enum Defect {
    Space,
    Quota,
    Memory,
    LeftoverForce,
    OutdatedUrl,
    /// The file was replaced, and the open connections go on.
    ForeignCertificate,
    OtherValue,
    OtherLease,
}

impl Defect {
    pub const ALL: [Self; 8] = [
        Self::Space,
        Self::Quota,
        Self::LeftoverForce,
        Self::OutdatedUrl,
        Self::ForeignCertificate,
        Self::OtherValue,
        Self::OtherLease,
        Self::Memory,
    ];

    pub fn fits(self, shape: &Shape) -> bool {
        match self {
            Self::Space | Self::Quota => true,
            // Its keys need room.
            Self::Memory => shape.quota_percent <= 60,
            Self::ForeignCertificate if matches!(shape.certificates, Certificates::None | Certificates::Generated) => {
                false
            }
            // With this flag, etcd itself refuses to start on other data.
            Self::OtherValue if shape.flags.iter().any(|flag| flag.ends_with("corrupt-check")) => false,
            _ => shape.members > 1,
        }
    }

    /// Plants the defect, expects the rehearsal to name it, and applies the remedy.
    pub fn try_on(self, site: &mut Site, victim: usize) {
        let other = (victim + 1) % site.cluster.len();
        let rehearse = |site: &Site, member: usize, added: &[&str]| {
            let added = Vec::from_iter(added.iter().map(|flag| (*flag).to_owned()));
            Rehearsal::of(&site.cluster[member], &added)
        };
        match self {
            Self::Space => {
                site.leave_free(victim, 100);
                let rehearsal = rehearse(site, victim, &[]);
                rehearsal.assert_names("beside the old files");
                site.leave_free(victim, rehearsal.number_after("the conversion needs ") + 1);
            }
            Self::Quota => {
                let rehearsal = rehearse(site, victim, &["--quota-backend-bytes=200000"]);
                let flag = "--quota-backend-bytes=";
                rehearsal.assert_names(flag);
                let enough = format!("{flag}{}", rehearsal.number_after(flag));
                rehearse(site, victim, &[&enough]).assert_passed();
            }
            Self::Memory => {
                for batch in 0..100 {
                    let put = |key| PutRequest::new(format!("/events/{batch}/{key}"), "", 1);
                    site.put_all((0..128).map(put).collect());
                }
                site.cluster.wait_equal();
                let rehearsal = rehearse(site, victim, &["--memory-limit=24Mi"]);
                rehearsal.assert_names("memory limit");
                let enough = format!("--memory-limit={}Mi", rehearsal.number_after("raise that limit to "));
                rehearse(site, victim, &[&enough]).assert_passed();
            }
            Self::LeftoverForce => {
                rehearse(site, victim, &["--force-new-cluster"]).assert_names("leave the other members")
            }
            Self::OutdatedUrl => {
                let header = site.cluster.status(victim).unwrap().header.unwrap();
                let id = format!("{:x}", header.member_id);
                let mut flags = site.cluster[victim].config.arguments().into_iter();
                let own = flags
                    .rfind(|flag| flag.starts_with("--initial-advertise-peer-urls="))
                    .unwrap();
                let (_, url) = own.split_once('=').unwrap();
                let (host, _) = url.rsplit_once(':').unwrap();
                let update = |site: &mut Site, url: &str| {
                    let ctl = site.cluster[other].etcdctl();
                    ctl.ok(&["member", "update", &id, &format!("--peer-urls={url}")]);
                    site.cluster.wait_equal();
                };
                update(site, &format!("{host}:{}", ports::free()));
                for member in [victim, other] {
                    rehearse(site, member, &[]).assert_names(&format!("etcdctl member update {id}"));
                }
                update(site, url);
            }
            Self::ForeignCertificate => {
                let paths = peer_files(&site.cluster[victim].config);
                let replace =
                    |texts: [String; 2]| (0..2).for_each(|file| fs::write(&paths[file], &texts[file]).unwrap());
                let original = paths.each_ref().map(|path| fs::read_to_string(path).unwrap());
                replace(self_signed("*.kv.test"));
                rehearse(site, other, &[]).assert_names(&format!("can't reach m{victim}"));
                replace(original);
            }
            Self::OtherValue => {
                change_database(site, victim, b"balance=1000");
                rehearse(site, other, &[]).assert_names(&format!("the keys of m{victim} differ from the majority's"));
                change_database(site, victim, b"balance=1002");
            }
            Self::OtherLease => {
                change_database(site, victim, LEASE_RECORD);
                rehearse(site, other, &[]).assert_names(&format!("m{victim} lacks lease 1,"));
                change_database(site, victim, b"\0\0\0\0\0\0\0\x01\x08\x03");
            }
        }
        rehearse(site, victim, &[]).assert_passed();
        site.leave_all_free(victim);
    }
}

/// The same call with the changed text undoes it.
fn change_database(site: &mut Site, member: usize, text: &[u8]) {
    site.cluster[member].terminate();
    damage(&site.cluster[member], text);
    site.cluster[member].restart();
    site.cluster.wait_leader();
}
