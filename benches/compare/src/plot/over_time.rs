//! Draws the timelines of all servers as one SVG, with the faults above them.
//!
//! The picture has its own background. So it is also readable where the page's theme differs from the system's.

use std::fmt::{self, Write};
use std::time::Duration;

use crate::slow_disk::DELAY;
use crate::timeline::{Fault, PATIENCE, Timeline};

const WIDTH: f64 = 900.0;
const HEIGHT: f64 = 480.0;
const LEFT: f64 = 72.0;
const RIGHT: f64 = WIDTH - 20.0;
const TOP: f64 = 136.0;
const BOTTOM: f64 = HEIGHT - 78.0;
const PHASES_TOP: f64 = 50.0;
/// The latency axis has a label for each power of ten, from 10^[`LOWEST_POWER`] ms on.
const LATENCY_LABELS: [&str; 6] = ["0.1 ms", "1 ms", "10 ms", "100 ms", "1 s", "10 s"];
const LOWEST_POWER: f64 = -1.0;
/// Each point shows the slowest request that was due within this time.
const INTERVAL: Duration = Duration::from_millis(100);

/// The colours of the servers are distinct for colour-blind readers, too.
const STYLE: &str = "\
text{font:14px -apple-system,'Segoe UI',Helvetica,Arial,sans-serif;fill:currentColor}\
svg{color:#1f2328}.paper{fill:#fff}.note{color:#59636e;font-size:13px}.bold{font-weight:600}.title{font-size:18px}\
.fault{fill:#818b98;opacity:.16}.grid{stroke:#818b98;opacity:.35}.begin{stroke:#818b98}\
polyline{fill:none;stroke:currentColor;stroke-width:1.8;stroke-linejoin:round}\
.s0{color:#0072b2}.s1{color:#c75400}.s2{color:#00805e}\
@media(prefers-color-scheme:dark){svg{color:#f0f6fc}.paper{fill:#0d1117}.note{color:#9198a1}\
.s0{color:#56b4e9}.s1{color:#e69f00}.s2{color:#2fc79b}}";

/// `servers` has the name and the timeline of each, ours first.
pub fn svg(servers: &[(String, &Timeline)]) -> Result<String, fmt::Error> {
    let (_, first) = servers.first().ok_or(fmt::Error)?;
    let mut canvas = Canvas {
        out: String::new(),
        length: first.length,
    };
    let title = "Three members, four faults: latency at a follower";
    writeln!(
        canvas.out,
        r#"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{HEIGHT}" viewBox="0 0 {WIDTH} {HEIGHT}">
<title>{title}</title>
<style>{STYLE}</style>
<rect class="paper" width="{WIDTH}" height="{HEIGHT}" rx="6"/>"#
    )?;
    canvas.text("bold title", "start", 20.0, 30.0, title)?;
    canvas.phases(first, servers)?;
    canvas.axes()?;
    for (number, (name, timeline)) in servers.iter().enumerate().rev() {
        canvas.line(number, timeline)?;
        let x = RIGHT - 110.0 * (servers.len() - number) as f64 + 14.0;
        writeln!(
            canvas.out,
            r#"<polyline class="s{number}" points="{x},25 {},25"/>"#,
            x + 20.0
        )?;
        canvas.text(&format!("bold s{number}"), "start", x + 26.0, 30.0, name)?;
    }
    let load = format!(
        "One client of that follower sends {0} puts and {0} linearizable gets a second. \
         The lines show the slowest request of each {1} ms.",
        first.rate,
        INTERVAL.as_millis()
    );
    let retries = format!(
        "A request that fails, or has no response after {} ms, is sent again and counts until its first success.",
        PATIENCE.as_millis()
    );
    canvas.text("note", "start", 20.0, HEIGHT - 32.0, &load)?;
    canvas.text("note", "start", 20.0, HEIGHT - 14.0, &retries)?;
    Ok(canvas.out + "</svg>\n")
}

struct Canvas {
    out: String,
    length: Duration,
}

impl Canvas {
    /// Shades each fault for as long as it lasted on any server, and gives its name and each server's slowest request.
    fn phases(&mut self, first: &Timeline, servers: &[(String, &Timeline)]) -> fmt::Result {
        for (at, phase) in first.phases.iter().enumerate() {
            let ends = servers.iter().map(|(_, timeline)| timeline.phases[at].during.end);
            let x = self.x(phase.during.start);
            let width = self.x(ends.max().unwrap_or_default()) - x;
            writeln!(
                self.out,
                r#"<rect class="fault" x="{x:.1}" y="{TOP}" width="{width:.1}" height="{}"/>
<path class="begin" d="M{x:.1} {PHASES_TOP}V{BOTTOM}"/>"#,
                BOTTOM - TOP
            )?;
            let syncs = format!("each sync +{} ms", DELAY.as_millis());
            let (name, detail) = match phase.fault {
                Fault::SlowLeader => ("Slow disk: leader", syncs),
                Fault::SlowMember => ("Slow disk: follower", syncs),
                Fault::Defragmentation => ("Defragmentation", format!("follower, {} MiB", first.data_bytes >> 20)),
                Fault::Crash => ("Leader crashes", "kill -9".to_owned()),
            };
            self.text("bold", "start", x + 6.0, PHASES_TOP + 13.0, name)?;
            self.text("note", "start", x + 6.0, PHASES_TOP + 31.0, &detail)?;
            for (number, (_, timeline)) in servers.iter().enumerate() {
                let slowest = format!("at most {}", rounded(timeline.phases[at].slowest));
                let y = PHASES_TOP + 70.0 - 18.0 * number as f64;
                self.text(&format!("s{number}"), "start", x + 6.0, y, &slowest)?;
            }
        }
        Ok(())
    }

    fn axes(&mut self) -> fmt::Result {
        for (step, label) in LATENCY_LABELS.into_iter().enumerate() {
            let y = y(10f64.powf(LOWEST_POWER + step as f64));
            writeln!(self.out, r#"<path class="grid" d="M{LEFT} {y:.1}H{RIGHT}"/>"#)?;
            self.text("note", "end", LEFT - 8.0, y + 4.0, label)?;
        }
        for secs in (0..=self.length.as_secs()).step_by(4) {
            let x = self.x(Duration::from_secs(secs));
            self.text("note", "middle", x, BOTTOM + 19.0, &format!("{secs} s"))?;
        }
        Ok(())
    }

    fn line(&mut self, number: usize, timeline: &Timeline) -> fmt::Result {
        let mut slowest = vec![None; (self.length.as_millis() / INTERVAL.as_millis()) as usize];
        for sample in &timeline.samples {
            if let Some(slowest) = slowest.get_mut((sample.at.as_millis() / INTERVAL.as_millis()) as usize) {
                *slowest = Some(sample.latency).max(*slowest);
            }
        }
        write!(self.out, r#"<polyline class="s{number}" points=""#)?;
        for (interval, latency) in (0..).zip(slowest) {
            if let Some(latency) = latency {
                let x = self.x(INTERVAL * interval + INTERVAL / 2);
                write!(self.out, "{x:.1},{:.1} ", y(latency.as_secs_f64() * 1e3))?;
            }
        }
        writeln!(self.out, r#""/>"#)
    }

    fn text(&mut self, class: &str, anchor: &str, x: f64, y: f64, text: &str) -> fmt::Result {
        let text = text.replace('&', "&amp;").replace('<', "&lt;");
        writeln!(
            self.out,
            r#"<text class="{class}" text-anchor="{anchor}" x="{x:.1}" y="{y:.1}">{text}</text>"#
        )
    }

    fn x(&self, at: Duration) -> f64 {
        LEFT + (RIGHT - LEFT) * at.div_duration_f64(self.length).min(1.0)
    }
}

/// A latency beyond the axis is drawn at its end.
fn y(millis: f64) -> f64 {
    let height = (millis.log10() - LOWEST_POWER) / (LATENCY_LABELS.len() - 1) as f64;
    BOTTOM - (BOTTOM - TOP) * height.clamp(0.0, 1.0)
}

fn rounded(latency: Duration) -> String {
    match latency.as_micros().div_ceil(1_000) {
        millis @ ..1_000 => format!("{millis} ms"),
        _ => format!("{:.1} s", latency.as_secs_f64()),
    }
}
