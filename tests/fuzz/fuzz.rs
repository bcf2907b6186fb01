//! The fuzz target of the parser that `QUORATE_PARSER` names. `tests/fuzz/run` builds and starts it.
#![no_main]

mod parsers;

use std::sync::LazyLock;

use parsers::{PARSERS, Parser};

static PARSER: LazyLock<&Parser> = LazyLock::new(|| {
    let name = std::env::var("QUORATE_PARSER").unwrap_or_default();
    PARSERS.iter().find(|parser| parser.name == name).unwrap_or_else(|| {
        let names: Vec<_> = PARSERS.iter().map(|parser| parser.name).collect();
        eprintln!("unknown parser {name:?}: choose one of {}", names.join(", "));
        std::process::exit(2)
    })
});

fn write_samples() {
    std::fs::create_dir_all("corpus").expect("the working directory is writable");
    for (number, sample) in (PARSER.samples)().iter().enumerate() {
        std::fs::write(format!("corpus/sample-{number}"), sample).expect("the corpus is writable");
    }
}

libfuzzer_sys::fuzz_target!(init: write_samples(), |input: &[u8]| (PARSER.check)(input));
