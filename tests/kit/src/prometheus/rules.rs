//! Rules whose minutes last only moments, so that a test can wait for their alerts.

use std::time::Duration;

use serde_json::Value;

/// What a minute of a window or an offset becomes. The shortest window then has several scrapes.
const WINDOW_MINUTE: Duration = Duration::from_millis(1500);

/// The groups of a rule file, or of a PrometheusRule's `spec`. A minute of `for` becomes `for_minute`.
pub fn shortened(file: &Value, for_minute: Duration) -> Vec<Value> {
    let mut groups = file["groups"].as_array().unwrap().clone();
    for rule in groups
        .iter_mut()
        .flat_map(|group| group["rules"].as_array_mut().unwrap())
    {
        for (field, minute) in [("expr", WINDOW_MINUTE), ("for", for_minute)] {
            if let Some(Value::String(text)) = rule.get_mut(field) {
                *text = scale_minutes(text, minute);
            }
        }
    }
    groups
}

/// Replaces each word such as `5m`.
fn scale_minutes(text: &str, minute: Duration) -> String {
    let is_separator = |letter: char| !letter.is_ascii_alphanumeric();
    let parts = text.split_inclusive(is_separator).map(|part| {
        let word = part.trim_end_matches(is_separator);
        match word.strip_suffix('m').and_then(|count| count.parse::<u32>().ok()) {
            Some(count) => format!("{}ms{}", (minute * count).as_millis(), &part[word.len()..]),
            None => part.to_owned(),
        }
    });
    parts.collect()
}
