//! Times in certificates. They are civil times in UTC, because [`Timestamp`] ends a day before 9999-12-31T23:59:59Z,
//! which RFC 5280 prescribes for a certificate that never expires.

use std::time::{SystemTime, UNIX_EPOCH};

use jiff::civil::{DateTime, datetime};
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};
use x509_parser::time::ASN1Time;

const EPOCH: DateTime = datetime(1970, 1, 1, 0, 0, 0, 0);

pub fn now() -> DateTime {
    Offset::UTC.to_datetime(Timestamp::now())
}

pub fn unix_secs(time: DateTime) -> i64 {
    time.duration_since(EPOCH).as_secs()
}

pub(crate) fn from_asn1(time: ASN1Time) -> DateTime {
    EPOCH.saturating_add(SignedDuration::from_secs(time.timestamp()))
}

pub(crate) fn to_system_time(time: DateTime) -> SystemTime {
    let distance = time.duration_since(EPOCH).unsigned_abs();
    if time < EPOCH {
        UNIX_EPOCH - distance
    } else {
        UNIX_EPOCH + distance
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Certificate, authority};

    #[test]
    fn a_certificate_keeps_extreme_times() {
        let first = datetime(1950, 1, 1, 0, 0, 0, 0);
        let last = datetime(9999, 12, 31, 23, 59, 59, 0);
        let mut params = rcgen::CertificateParams::default();
        params.not_before = to_system_time(first).into();
        params.not_after = to_system_time(last).into();
        let signed = params.self_signed(&authority::new_key().unwrap()).unwrap();
        let certificate = Certificate::parse(signed.der().clone()).unwrap();
        assert_eq!((certificate.not_before, certificate.not_after), (first, last));
        assert!(!certificate.is_due(now()));
    }
}
