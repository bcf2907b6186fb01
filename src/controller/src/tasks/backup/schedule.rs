//! Decides whether the result of a CronJob is overdue. It compares the age with the longest gap in the schedule, because
//! only the kube-controller-manager knows the time zone.

use std::cmp::Ordering;

use croner::parser::CronParser;
use croner::{CivilDate, CivilDateTime, CivilTime, CronDateTime, CronError, Resolution, Weekday};
use jiff::civil::DateTime;
use jiff::{SignedDuration, Timestamp, tz::Offset};

/// A run may take half a gap, within these limits. The upper one also covers a change to daylight saving time.
const GRACE_MIN_SECS: i64 = 120;
const GRACE_MAX_SECS: i64 = 2 * 3600;
/// No time zone is further from UTC.
const OFFSET_MAX: SignedDuration = SignedDuration::from_hours(14);
/// More than the minutes within that distance on both sides.
const RUNS_MAX: usize = 2000;

pub(super) fn is_overdue(schedule: &str, age_secs: i64) -> bool {
    let gap = longest_gap_secs(schedule, Offset::UTC.to_datetime(Timestamp::now()));
    gap.is_some_and(|gap| age_secs > gap + (gap / 2).clamp(GRACE_MIN_SECS, GRACE_MAX_SECS))
}

/// Of the gaps in which `now` may lie. 0 if the schedule never runs, and `None` if it can't be read.
fn longest_gap_secs(schedule: &str, now: DateTime) -> Option<i64> {
    // Kubernetes' dialect has a prefix for the time zone, and two more ways to write a star.
    let fields = schedule.split_whitespace().filter(|field| !field.contains("TZ="));
    let fields: Vec<_> = fields
        .map(|field| if matches!(field, "?" | "*/1") { "*" } else { field })
        .collect();
    let schedule = &fields.join(" ");
    if let Some(interval) = schedule.strip_prefix("@every ") {
        return Some(interval.parse::<SignedDuration>().ok()?.as_secs());
    }
    let cron = CronParser::builder().sloppy_ranges(true).build().parse(schedule).ok()?;
    let earliest = now
        .checked_sub(OFFSET_MAX + SignedDuration::from_secs(GRACE_MAX_SECS))
        .ok()?;
    let Ok(mut last) = cron.find_previous_occurrence(&Local(earliest), true) else {
        return Some(0);
    };
    let mut longest = 0;
    for next in cron.iter_after(last).take(RUNS_MAX) {
        longest = longest.max(next.0.duration_since(last.0).as_secs());
        last = next;
        if last.0.duration_since(now) > OFFSET_MAX {
            break;
        }
    }
    Some(longest)
}

/// croner's own adapter is for another major version of jiff than that of k8s-openapi.
#[derive(Clone, Copy)]
struct Local(DateTime);

impl CronDateTime for Local {
    fn to_civil(&self) -> CivilDateTime {
        let time = self.0;
        let parts = [time.month(), time.day(), time.hour(), time.minute(), time.second()];
        let [month, day, hour, minute, second] = parts.map(|part| part.unsigned_abs().into());
        CivilDateTime::new(
            CivilDate::from_parts_unchecked(time.year().into(), month, day),
            CivilTime::from_parts_unchecked(hour, minute, second),
        )
    }

    fn civil_weekday(&self) -> Weekday {
        Weekday::from_days_from_sunday(self.0.weekday().to_sunday_zero_offset().unsigned_abs().into())
    }

    fn resolve_civil(&self, time: CivilDateTime) -> Result<Resolution<Self>, CronError> {
        let parts = [time.month(), time.day(), time.hour(), time.minute(), time.second()];
        let [month, day, hour, minute, second] = parts.map(|part| part as i8);
        let resolved = DateTime::new(time.year() as i16, month, day, hour, minute, second, 0);
        resolved
            .map(|time| Resolution::Single(Self(time)))
            .map_err(|_| CronError::InvalidDate)
    }

    fn checked_add_seconds(&self, seconds: i64) -> Option<Self> {
        self.0.checked_add(SignedDuration::from_secs(seconds)).ok().map(Self)
    }

    fn cmp_instant(&self, other: &Self) -> Ordering {
        self.0.cmp(&other.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gap_holds_in_every_time_zone() {
        let monday_morning = "2026-12-28T08:00:30.5".parse().unwrap();
        for (schedule, minutes) in [
            ("* * * * *", 1),
            ("5/15 * ? * *", 15),
            ("0 9-17 * * *", 16 * 60),
            ("40 3 * * mon-fri", 72 * 60),
            ("CRON_TZ=UTC 0 3 */1 * 0", 7 * 24 * 60),
            ("@daily", 24 * 60),
            ("@every 1h30m", 90),
            ("0 0 31 2 *", 0),
        ] {
            assert_eq!(
                longest_gap_secs(schedule, monday_morning),
                Some(minutes * 60),
                "{schedule}"
            );
        }
        assert!(!is_overdue("@hourly", 5400) && is_overdue("@hourly", 5401));
    }
}
