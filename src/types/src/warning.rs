//! Each outage that a member can foresee.
//!
//! The metric `quorate_warning`, the log line, `quoratectl status` and the controller's condition follow from
//! [`Warning`]. A test demands that its alert exists.

macro_rules! warnings {
    ($($variant:ident = $label:literal, $alert:literal, $text:literal;)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Warning { $($variant,)* }

        impl Warning {
            pub const ALL: &[Warning] = &[$(Warning::$variant,)*];

            /// The value of the label `kind`.
            pub const fn label(self) -> &'static str {
                match self { $(Warning::$variant => $label,)* }
            }

            /// Also the heading of its entry in the runbook.
            pub const fn alert(self) -> &'static str {
                match self { $(Warning::$variant => $alert,)* }
            }

            /// It has no figures and no prefixes, because anybody may read it, and a condition must not change with
            /// each write.
            pub const fn text(self) -> &'static str {
                match self { $(Warning::$variant => $text,)* }
            }
        }
    };
}

warnings! {
    Full = "full", "QuorateFull", "writes are refused, because the data fill a volume or a quota: enlarge it, or delete keys";
    Space = "space", "QuorateSpaceLow", "the backend has nearly reached its quota: compact, delete keys, or raise --quota-backend-bytes";
    Memory = "memory", "QuorateMemoryQuotaLow", "the memory quota is nearly used up: compact, delete keys, or raise the memory limit";
    Volume = "volume", "QuorateVolumeFull", "a volume is nearly full: enlarge it";
    Prefix = "prefix", "QuoratePrefixQuotaLow", "a prefix has nearly reached its quota or its share: see `quoratectl limit list`";
    NoCompaction = "no_compaction", "QuorateNotCompacted", "nothing compacts the history, which grows until writes are refused: remove or change --auto-compaction-retention=0";
    Certificate = "certificate", "QuorateCertificateExpires", "the renewal of a certificate or its CA is overdue";
}
