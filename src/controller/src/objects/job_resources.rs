//! Resources for the pods of backups and restores that a namespace admits wherever it admits the members.

use k8s_openapi::api::core::v1::LimitRange;
use serde_json::{Value, json};

/// The LimitRanges of a namespace. A ResourceQuota demands only that the pod sets what the members set.
#[derive(Clone, Debug, Default)]
pub struct Constraints(pub Vec<LimitRange>);

impl Constraints {
    /// The pod gets the members' limits, because it holds leases and v2 keys in memory, and an import runs a member. Its
    /// requests are as small as is allowed, because a restore has to fit on a Node beside a member.
    pub fn resources(&self, of_members: &Value) -> Value {
        let ranges = self
            .0
            .iter()
            .filter_map(|range| range.spec.as_ref())
            .flat_map(|spec| &spec.limits);
        let mut resources = json!({});
        for (resource, small) in [("cpu", "50m"), ("memory", "64Mi")] {
            let limit = of_members["limits"][resource].as_str();
            let of_member = of_members["requests"][resource].as_str().or(limit);
            let has_ratio = ranges
                .clone()
                .filter_map(|range| range.max_limit_request_ratio.as_ref())
                .any(|ratios| ratios.contains_key(resource));
            let minimums = ranges
                .clone()
                .filter_map(|range| Some(range.min.as_ref()?.get(resource)?.0.as_str()));
            let smallest = minimums
                .chain([small])
                .max_by(|one, other| amount(one).total_cmp(&amount(other)));
            let is_smaller = |own: &&str| of_member.is_none_or(|member| amount(own) < amount(member));
            resources["requests"][resource] = smallest
                .filter(|own| !has_ratio && is_smaller(own))
                .or(of_member)
                .into();
            resources["limits"][resource] = limit.into();
        }
        resources
    }
}

/// A quantity of Kubernetes. Terabytes and more count as infinite.
pub(super) fn amount(quantity: &str) -> f64 {
    let number = quantity.trim_end_matches(char::is_alphabetic);
    let factor = match &quantity[number.len()..] {
        "m" => 1e-3,
        "" => 1.0,
        "k" => 1e3,
        "Ki" => 1024.0,
        "M" => 1e6,
        "Mi" => 1024.0 * 1024.0,
        "G" => 1e9,
        "Gi" => 1024.0 * 1024.0 * 1024.0,
        _ => f64::INFINITY,
    };
    number.parse().map_or(f64::INFINITY, |number: f64| number * factor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_small_unless_a_limit_range_forbids_that() {
        let members = json!({ "requests": { "memory": "8Gi" }, "limits": { "cpu": "20m", "memory": "8Gi" } });
        let free = Constraints::default().resources(&members);
        assert_eq!(free["requests"], json!({ "cpu": "20m", "memory": "64Mi" }));
        assert_eq!(free["limits"], members["limits"]);
        let range =
            json!({ "metadata": {}, "spec": { "limits": [{ "type": "Container", "min": { "memory": "1Gi" } }] } });
        let limited = Constraints(vec![serde_json::from_value(range).unwrap()]);
        assert_eq!(
            limited.resources(&members)["requests"],
            json!({ "cpu": "20m", "memory": "1Gi" })
        );
    }
}
