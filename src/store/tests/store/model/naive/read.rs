//! Compares and ranges of the model.

use bytes::Bytes;
use quorate_types::proto::etcdserverpb::compare::TargetUnion;
use quorate_types::proto::etcdserverpb::{self as pb};
use quorate_types::proto::mvccpb::KeyValue;
use quorate_types::{Error, KeyRange};

use super::Naive;

impl Naive {
    pub fn holds(&self, compare: &pb::Compare) -> bool {
        let range = KeyRange::new(compare.key.clone(), compare.range_end.clone());
        let state = self.state(i64::MAX);
        let mut pairs: Vec<KeyValue> = state.into_values().filter(|pair| range.contains(&pair.key)).collect();
        if pairs.is_empty() {
            if compare.target == 3 {
                return false;
            }
            pairs.push(KeyValue::default());
        }
        let union = compare.target_union.clone();
        pairs.iter().all(|pair| {
            let order = match (compare.target, &union) {
                (0, Some(TargetUnion::Version(given))) => pair.version.cmp(given),
                (1, Some(TargetUnion::CreateRevision(given))) => pair.create_revision.cmp(given),
                (2, Some(TargetUnion::ModRevision(given))) => pair.mod_revision.cmp(given),
                (3, Some(TargetUnion::Value(given))) => pair.value.cmp(given),
                (4, Some(TargetUnion::Lease(given))) => pair.lease.cmp(given),
                (0, _) => pair.version.cmp(&0),
                (1, _) => pair.create_revision.cmp(&0),
                (2, _) => pair.mod_revision.cmp(&0),
                (3, _) => pair.value.cmp(&Bytes::new()),
                (4, _) => pair.lease.cmp(&0),
                _ => std::cmp::Ordering::Equal,
            };
            match compare.result {
                0 => order.is_eq(),
                1 => order.is_gt(),
                2 => order.is_lt(),
                3 => order.is_ne(),
                _ => true,
            }
        })
    }

    pub fn range(&self, request: &pb::RangeRequest, at: i64) -> Result<pb::RangeResponse, Error> {
        if !(0..3).contains(&request.sort_order) || !(0..5).contains(&request.sort_target) {
            return Err(Error::InvalidSortOption);
        }
        let range = KeyRange::new(request.key.clone(), request.range_end.clone());
        let state = self.state(at);
        let mut kvs: Vec<KeyValue> = state.into_values().filter(|pair| range.contains(&pair.key)).collect();
        let count = kvs.len() as i64;
        let mut response = pb::RangeResponse {
            count,
            ..Default::default()
        };
        if request.count_only {
            return Ok(response);
        }
        let min_mod = request.min_mod_revision;
        let max_mod = request.max_mod_revision;
        let min_create = request.min_create_revision;
        let max_create = request.max_create_revision;
        let limit = usize::try_from(request.limit).unwrap_or(0);
        let filtered = [min_mod, max_mod, min_create, max_create] != [0; 4];
        if limit > 0 && request.sort_order == 0 && !filtered {
            kvs.truncate(limit + 1);
        }
        kvs.retain(|pair| {
            (min_mod == 0 || pair.mod_revision >= min_mod)
                && (max_mod == 0 || pair.mod_revision <= max_mod)
                && (min_create == 0 || pair.create_revision >= min_create)
                && (max_create == 0 || pair.create_revision <= max_create)
        });
        kvs.sort_by(|a, b| {
            let order = match request.sort_target {
                0 => a.key.cmp(&b.key),
                1 => a.version.cmp(&b.version),
                2 => a.create_revision.cmp(&b.create_revision),
                3 => a.mod_revision.cmp(&b.mod_revision),
                _ => a.value.cmp(&b.value),
            };
            if request.sort_order == 2 {
                order.reverse()
            } else {
                order
            }
        });
        if limit > 0 && kvs.len() > limit {
            kvs.truncate(limit);
            response.more = true;
        }
        for pair in &mut kvs {
            if request.keys_only {
                pair.value = Bytes::new();
                if request.sort_target != 4 {
                    pair.lease = 0;
                }
            }
        }
        response.kvs = kvs;
        Ok(response)
    }
}
