//! Properties of forms, whatever the input. Seeded tests and a fuzz target call [`check`].

use url::form_urlencoded::{byte_serialize, parse};

use super::{Form, NAMES, is_form, shown};

pub fn samples() -> Vec<Vec<u8>> {
    let samples = [
        "value=a+b%2B%ff&ttl=5&value=c",
        "&&dir&prev%56alue==x&other=1",
        "application/x-www-form-urlencoded; a=b",
    ];
    samples.map(Vec::from).into()
}

/// Panics if a property does not hold for this input.
pub fn check(input: &[u8]) {
    if is_form(&shown(input)) == Ok(true) {
        assert!(shown(input).to_lowercase().contains("x-www-form-urlencoded"));
    }

    let escaped = format!("value={}", byte_serialize(input).collect::<String>());
    let mut form = Form::default();
    assert_eq!(form.add(escaped.as_bytes()), Ok(()));
    assert_eq!(form.get("value"), Some(input), "a round trip changes the value");

    let is_escape = |rest: &[u8]| {
        rest.get(..2)
            .is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
    };
    let is_valid = !input.contains(&b';') && input.split(|byte| *byte == b'%').skip(1).all(is_escape);
    let mut form = Form::default();
    assert_eq!(form.add(input).is_ok(), is_valid);
    assert!(form.0.len() <= NAMES.len());
    if is_valid {
        let fields: Vec<_> = parse(input).collect();
        for name in NAMES {
            let first = fields.iter().find(|(given, _)| given == name).map(|(_, value)| value);
            assert_eq!(
                form.get(name).map(shown).as_ref(),
                first,
                "another parser reads {name} differently"
            );
        }
    }
}
