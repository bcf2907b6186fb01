//! What a member tells about the time that its requests take.
//!
//! - [`counts`]: the metrics of each API against an independent count;
//! - [`causes`]: injected faults in the log, `top` and `status`; [`tracing`]: spans at a real receiver.

mod causes;
mod counts;
mod tracing;

use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);
