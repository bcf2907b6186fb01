//! Evaluates the panels of a Grafana dashboard, and compares them with what a test has counted.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use serde_json::Value;

use super::{Prometheus, Sample};

const RATE_WINDOW: &str = "[$__rate_interval])";

/// How to evaluate `rate(…[$__rate_interval])`.
#[derive(Clone, Copy, Debug)]
pub enum Rates {
    /// As the counter's growth since this time. Unlike `rate`, that does not extrapolate, so counts are exact.
    GrowthSince(f64),
    /// As written, with a window of `secs`. Extrapolation may change a result by the factor `error`.
    Window { secs: f64, error: f64 },
}

/// The series that a panel must show, by their legends.
#[derive(Clone, Debug)]
pub struct Expected {
    title: &'static str,
    series: BTreeMap<String, RangeInclusive<f64>>,
    others: Option<RangeInclusive<f64>>,
    /// The values are counts, which the panel shows per second.
    is_counted: bool,
}

impl Expected {
    /// A panel that shows no series, until some are added.
    pub fn level(title: &'static str) -> Self {
        Self {
            title,
            series: BTreeMap::new(),
            others: None,
            is_counted: false,
        }
    }

    /// Like [`Self::level`], for a panel that shows counts per second.
    pub fn counted(title: &'static str) -> Self {
        Self {
            is_counted: true,
            ..Self::level(title)
        }
    }

    pub fn is(self, legend: &str, value: impl Into<f64>) -> Self {
        let value = value.into();
        self.within(legend, value..=value)
    }

    pub fn within(mut self, legend: &str, range: RangeInclusive<f64>) -> Self {
        self.series.insert(legend.to_owned(), range);
        self
    }

    /// One series for each legend. `range` gets its index.
    pub fn each(self, legends: &[String], range: impl Fn(usize) -> RangeInclusive<f64>) -> Self {
        let add = |expected: Self, (at, legend): (usize, &String)| expected.within(legend, range(at));
        legends.iter().enumerate().fold(self, add)
    }

    /// Allows further series with these values.
    pub fn others(mut self, range: RangeInclusive<f64>) -> Self {
        self.others = Some(range);
        self
    }
}

/// A dashboard, with a choice for each of its variables.
#[derive(Clone, Debug)]
pub struct Dashboard {
    model: Value,
    variables: BTreeMap<String, String>,
}

impl Dashboard {
    /// Variables that have the choice "All" get it, unless they are among the `chosen`.
    pub fn new(json: &str, chosen: &[(&str, &str)]) -> Self {
        let model: Value = serde_json::from_str(json).unwrap();
        let list = model["templating"]["list"].as_array().unwrap().iter();
        let all = list.filter_map(|variable| Some((variable["name"].as_str()?, variable["allValue"].as_str()?)));
        let variables = all
            .chain(chosen.iter().copied())
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect();
        Self { model, variables }
    }

    fn panels(&self) -> impl Iterator<Item = &Value> {
        let panels = self.model["panels"].as_array().unwrap().iter();
        panels.filter(|panel| panel["type"] != "row")
    }

    fn interpolate(&self, text: &str) -> String {
        let replace = |text: String, (name, value): (&String, &String)| text.replace(&format!("${name}"), value);
        self.variables.iter().fold(text.to_owned(), replace)
    }

    /// The values that the query of a variable finds, before its regular expression picks a part of each.
    pub fn choices(&self, server: &Prometheus, name: &str, at: f64) -> BTreeSet<String> {
        let mut list = self.model["templating"]["list"].as_array().unwrap().iter();
        let variable = list.find(|variable| variable["name"] == name).unwrap();
        let query = self.interpolate(variable["query"].as_str().unwrap());
        let (expression, label) = match query.strip_suffix(')').unwrap().split_once('(').unwrap() {
            ("label_values", arguments) => arguments.rsplit_once(", ").unwrap(),
            ("query_result", expression) => (expression, name),
            (function, _) => panic!("Grafana has no function {function}"),
        };
        let samples = server.query(expression, at).into_iter();
        samples.filter_map(|mut sample| sample.labels.remove(label)).collect()
    }

    fn targets(&self, title: &str) -> &[Value] {
        let panel = self.panels().find(|panel| panel["title"] == title);
        let panel = panel.unwrap_or_else(|| panic!("there is no panel {title}"));
        panel["targets"].as_array().unwrap()
    }

    /// The values of a panel by their legends.
    pub fn read(&self, server: &Prometheus, title: &str, rates: Rates, at: f64) -> BTreeMap<String, f64> {
        let mut shown = BTreeMap::new();
        for target in self.targets(title) {
            let expression = with_rates(&self.interpolate(target["expr"].as_str().unwrap()), rates);
            for sample in server.query(&expression, at) {
                let legend = legend(target["legendFormat"].as_str().unwrap(), &sample);
                let earlier = shown.insert(legend, sample.value);
                assert_eq!(earlier, None, "two series of {title} have the legend of {sample:?}");
            }
        }
        shown
    }

    /// The error lists all differences.
    pub fn compare(&self, server: &Prometheus, panels: &[Expected], rates: Rates, at: f64) -> Result<(), String> {
        let mut differences = Vec::new();
        for expected in panels {
            let title = expected.title;
            let is_rate = |target: &Value| target["expr"].as_str().unwrap().contains("rate(");
            let (scale, error) = match rates {
                Rates::Window { secs, error } if expected.is_counted => (secs, error),
                Rates::Window { error, .. } if self.targets(title).iter().any(is_rate) => (1.0, error),
                _ => (1.0, 1.0),
            };
            let shown = self.read(server, title, rates, at);
            let missing = expected.series.keys().filter(|legend| !shown.contains_key(*legend));
            differences.extend(missing.map(|legend| format!("{title} lacks {legend:?}")));
            for (legend, value) in shown {
                let value = value * scale;
                let range = expected.series.get(&legend).or(expected.others.as_ref());
                if !range.is_some_and(|range| (range.start() / error..=range.end() * error).contains(&value)) {
                    differences.push(format!("{title} has {value} for {legend:?}, not {range:?}"));
                }
            }
        }
        if differences.is_empty() {
            return Ok(());
        }
        Err(format!("{:?}, {rates:?}\n{}", self.variables, differences.join("\n")))
    }

    /// # Panics
    /// When the dashboard has a panel that is not among these.
    pub fn assert_covered_by(&self, panels: &[Expected]) {
        let titles = self.panels().map(|panel| panel["title"].as_str().unwrap());
        let unchecked: Vec<_> = titles
            .filter(|title| panels.iter().all(|expected| expected.title != *title))
            .collect();
        assert!(unchecked.is_empty(), "nothing is expected of {unchecked:?}");
    }
}

fn with_rates(expression: &str, rates: Rates) -> String {
    let mut expression = expression.to_owned();
    let since = match rates {
        Rates::Window { secs, .. } => return expression.replace("$__rate_interval", &millis(secs)),
        Rates::GrowthSince(since) => since,
    };
    while let Some((before, rest)) = expression.split_once("rate(") {
        let (series, after) = rest.split_once(RATE_WINDOW).unwrap();
        expression = format!("{before}({series} - {series} @ {since:.3}){after}");
    }
    expression.replace("$__rate_interval", &millis(super::now() - since))
}

fn millis(secs: f64) -> String {
    format!("{:.0}ms", secs * 1000.0)
}

fn legend(format: &str, sample: &Sample) -> String {
    let parts = format.split("{{").map(|part| match part.split_once("}}") {
        Some((label, rest)) => format!("{}{rest}", sample.label(label)),
        None => part.to_owned(),
    });
    parts.collect::<String>().trim().to_owned()
}
