//! The functions of templates. Names and results are those of confd.
//!
//! The library takes plain functions, so the keys are in a variable of the thread while a template is rendered.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};

use anyhow::{Result, anyhow};
use base64::Engine;
use base64::engine::general_purpose::{GeneralPurpose, PAD, STANDARD};
use gtmpl_ng::{Context, Func, FuncError, Limits, Template, Value};
use quorate_client::srv;
use quorate_os::{dns, hosts};

use super::builtins::{BUILTINS, kind};
use super::non_utf8::{to_bytes, to_text};
use super::path::{self, Pattern};
use super::{datetime, syntax};

thread_local! {
    static KEYS: RefCell<BTreeMap<String, String>> = const { RefCell::new(BTreeMap::new()) };
}

type FuncResult = Result<Value, FuncError>;

const FUNCTIONS: &[(&str, Func)] = &[
    ("exists", exists),
    ("get", get),
    ("gets", gets),
    ("getv", getv),
    ("getvs", getvs),
    ("ls", |args| list(args, child_name)),
    ("lsdir", |args| list(args, subdirectory_name)),
    ("getenv", getenv),
    ("base", |args| Ok(path::base(&one(args)?).into())),
    ("dir", |args| Ok(path::dir(&one(args)?).into())),
    ("split", |args| {
        two(args, |text, separator| split(&text, &separator).into())
    }),
    ("join", join),
    ("toUpper", |args| {
        Ok(one(args)?.chars().map(upper).collect::<String>().into())
    }),
    ("toLower", |args| {
        Ok(one(args)?.chars().map(lower).collect::<String>().into())
    }),
    ("contains", |args| two(args, |text, part| text.contains(&part).into())),
    ("trimSuffix", |args| {
        two(args, |text, end| text.strip_suffix(&end).unwrap_or(&text).into())
    }),
    ("replace", replace),
    ("json", |args| parsed(args, Value::Map(HashMap::new()))),
    ("jsonArray", |args| parsed(args, Value::Array(Vec::new()))),
    ("map", map),
    ("reverse", reverse),
    ("sortByLength", sort_by_length),
    ("sortKVByLength", sort_by_length),
    ("lookupIP", |args| lookup_ip(args, |_| true)),
    ("lookupIPV4", |args| lookup_ip(args, IpAddr::is_ipv4)),
    ("lookupIPV6", |args| lookup_ip(args, IpAddr::is_ipv6)),
    ("lookupSRV", lookup_srv),
    ("base64Encode", |args| Ok(STANDARD.encode(to_bytes(&one(args)?)).into())),
    ("base64Decode", base64_decode),
    ("parseBool", |args| {
        let text = one(args)?;
        let value = quorate_types::go::parse_bool(&text);
        value
            .map(Value::from)
            .ok_or_else(|| failed(format!("parseBool: {text:?} is neither true nor false")))
    }),
    ("atoi", |args| number(&one(args)?).map(Value::from)),
    ("add", |args| calculated(args, i64::checked_add)),
    ("sub", |args| calculated(args, i64::checked_sub)),
    ("mul", |args| calculated(args, i64::checked_mul)),
    ("div", |args| calculated(args, i64::checked_div)),
    ("mod", |args| calculated(args, i64::checked_rem)),
    ("seq", seq),
    ("fileExists", |args| {
        let is_missing = std::fs::metadata(one(args)?).is_err_and(|error| error.kind() == ErrorKind::NotFound);
        Ok((!is_missing).into())
    }),
    ("datetime", |args| texts::<0>(args).map(|_| datetime::now().into())),
    (datetime::METHOD, |args| {
        let (call, layout) = args.split_at(args.len().min(2));
        let [time, methods] = texts(call)?;
        let layout = layout.first().map(text).transpose()?;
        Ok(datetime::call(&time, &methods, layout.as_deref())?)
    }),
];

/// Blocks for DNS lookups, so it needs a blocking thread of a tokio runtime.
pub fn render(template: &str, keys: BTreeMap<String, String>) -> Result<String> {
    render_with(FUNCTIONS, template, keys)
}

fn render_with(functions: &[(&str, Func)], template: &str, keys: BTreeMap<String, String>) -> Result<String> {
    // The user has written the template.
    let mut parsed = Template::with_limits(Limits::unlimited());
    parsed.add_funcs(BUILTINS);
    parsed.add_funcs(functions);
    parsed
        .parse(syntax::rewrite(template)?)
        .map_err(|error| anyhow!("{error}"))?;
    KEYS.set(keys);
    let rendered = parsed.render(&Context::from(Value::NoValue));
    KEYS.take();
    rendered.map_err(|error| anyhow!("{error}"))
}

fn failed(text: String) -> FuncError {
    FuncError::Generic(text)
}

/// The text of an argument. Unlike in confd, a number or a boolean stands for its text.
fn text(arg: &Value) -> Result<String, FuncError> {
    match arg {
        Value::String(_) | Value::Number(_) | Value::Bool(_) => Ok(arg.to_string()),
        _ => Err(failed(format!("an argument is {} instead of a text", kind(arg)))),
    }
}

fn texts<const N: usize>(args: &[Value]) -> Result<[String; N], FuncError> {
    let texts: Vec<_> = args.iter().map(text).collect::<Result<_, _>>()?;
    let wrong_number = |_| failed(format!("wrong number of arguments: want {N}, got {}", args.len()));
    texts.try_into().map_err(wrong_number)
}

fn one(args: &[Value]) -> Result<String, FuncError> {
    texts(args).map(|[text]| text)
}

fn two(args: &[Value], result: impl FnOnce(String, String) -> Value) -> FuncResult {
    texts(args).map(|[one, other]| result(one, other))
}

/// The first argument, and the second one if there is any.
fn with_default(args: &[Value]) -> Result<(String, Option<String>), FuncError> {
    let (first, defaults) = args.split_at(args.len().min(1));
    Ok((one(first)?, defaults.first().map(text).transpose()?))
}

fn number(text: &str) -> Result<i64, FuncError> {
    text.parse().map_err(|_| failed(format!("{text:?} is no number")))
}

fn calculated(args: &[Value], result: impl FnOnce(i64, i64) -> Option<i64>) -> FuncResult {
    let [one, other] = texts(args)?;
    result(number(&one)?, number(&other)?)
        .map(Value::from)
        .ok_or_else(|| failed("the result is no number".to_owned()))
}

fn pair(key: &str, value: &str) -> Value {
    let fields = [("Key", key), ("Value", value)].map(|(name, text)| (name.to_owned(), text.into()));
    Value::Object(HashMap::from(fields))
}

fn exists(args: &[Value]) -> FuncResult {
    let key = one(args)?;
    Ok(KEYS.with_borrow(|keys| keys.contains_key(&key)).into())
}

fn missing(key: &str) -> FuncError {
    failed(format!("key does not exist: {key}"))
}

fn get(args: &[Value]) -> FuncResult {
    let key = one(args)?;
    KEYS.with_borrow(|keys| {
        keys.get(&key)
            .map(|value| pair(&key, value))
            .ok_or_else(|| missing(&key))
    })
}

/// With a second argument, that is the value of a key that does not exist.
fn getv(args: &[Value]) -> FuncResult {
    let (key, default) = with_default(args)?;
    let found = KEYS.with_borrow(|keys| keys.get(&key).cloned());
    found.or(default).map(Value::from).ok_or_else(|| missing(&key))
}

fn matching<T>(args: &[Value], shown: impl Fn(&str, &str) -> T) -> Result<Vec<T>, FuncError> {
    let pattern = one(args)?;
    let pattern = Pattern::parse(&pattern).ok_or_else(|| failed(format!("syntax error in pattern {pattern:?}")))?;
    Ok(KEYS.with_borrow(|keys| {
        let found = keys.iter().filter(|(key, _)| pattern.matches(key));
        found.map(|(key, value)| shown(key, value)).collect()
    }))
}

fn gets(args: &[Value]) -> FuncResult {
    Ok(Value::Array(matching(args, pair)?))
}

fn getvs(args: &[Value]) -> FuncResult {
    let mut values = matching(args, |_, value| value.to_owned())?;
    values.sort();
    Ok(values.into())
}

/// The sorted names that the keys contribute to the listing of a directory.
fn list(args: &[Value], name_of: fn(&str, &str) -> Option<String>) -> FuncResult {
    let directory = one(args)?;
    let names: BTreeSet<_> = KEYS.with_borrow(|keys| keys.keys().filter_map(|key| name_of(&directory, key)).collect());
    Ok(Vec::from_iter(names).into())
}

/// The directories between `directory` and a key below it, as `/a/b`. As in confd, `/` has no subdirectories.
fn between(directory: &str, key: &str) -> Option<String> {
    let parent = path::dir(key);
    let rest = parent.strip_prefix(&path::clean(directory))?;
    (rest.is_empty() || rest.starts_with('/')).then(|| rest.to_owned())
}

fn child_name(directory: &str, key: &str) -> Option<String> {
    if key == directory {
        return Some(path::base(key).to_owned());
    }
    between(directory, key)?;
    let rest = key.strip_prefix(directory).unwrap_or(key);
    rest.trim_start_matches('/').split('/').next().map(str::to_owned)
}

fn subdirectory_name(directory: &str, key: &str) -> Option<String> {
    key.strip_prefix(directory)?;
    between(directory, key)?.split('/').nth(1).map(str::to_owned)
}

fn getenv(args: &[Value]) -> FuncResult {
    let (name, default) = with_default(args)?;
    let value = std::env::var_os(name).filter(|value| !value.is_empty());
    let value = value.map(|value| to_text(value.as_encoded_bytes()));
    Ok(value.or(default).unwrap_or_default().into())
}

fn split(text: &str, separator: &str) -> Vec<String> {
    match separator {
        "" => text.chars().map(String::from).collect(),
        _ => text.split(separator).map(String::from).collect(),
    }
}

/// Go maps each character to one character, so `ß` stays.
fn upper(letter: char) -> char {
    let mut mapped = letter.to_uppercase();
    mapped.next().filter(|_| mapped.next().is_none()).unwrap_or(letter)
}

fn lower(letter: char) -> char {
    letter.to_lowercase().next().unwrap_or(letter)
}

/// Sorts strings by their length, and pairs by the length of their keys.
fn sort_by_length(args: &[Value]) -> FuncResult {
    let [Value::Array(items)] = args else {
        return Err(failed("only a list can be sorted".to_owned()));
    };
    let mut items = items.clone();
    items.sort_by_cached_key(|item| match item {
        Value::Object(pair) => pair.get("Key").map_or(0, |key| key.to_string().len()),
        item => item.to_string().len(),
    });
    Ok(Value::Array(items))
}

/// A name without addresses gives an empty list. A failed lookup fails the template, unlike in confd, because the
/// empty list would replace a working file.
fn lookup_ip(args: &[Value], is_selected: fn(&IpAddr) -> bool) -> FuncResult {
    let host = one(args)?;
    let found = match hosts::resolve(&host, 0) {
        Ok(found) => found.iter().map(SocketAddr::ip).collect(),
        Err(hosts::Error::NotFound(_)) => match tokio::runtime::Handle::current().block_on(dns::addresses(&host)) {
            Ok(found) => found,
            Err(dns::Error::NotFound) => Vec::new(),
            Err(dns::Error::Failed(error)) => return Err(failed(format!("lookup {host}: {error}"))),
        },
        Err(hosts::Error::Failed(error)) => return Err(failed(format!("lookup {host}: {error}"))),
    };
    let found = found.iter().map(IpAddr::to_canonical).filter(is_selected);
    let sorted: BTreeSet<_> = found.map(|address| address.to_string()).collect();
    Ok(Vec::from_iter(sorted).into())
}

fn lookup_srv(args: &[Value]) -> FuncResult {
    let name = match texts(args)? {
        [service, protocol, name] if service.is_empty() && protocol.is_empty() => name,
        [service, protocol, name] => format!("_{service}._{protocol}.{name}"),
    };
    let mut targets = match tokio::runtime::Handle::current().block_on(srv::lookup(&name)) {
        Ok(targets) => targets,
        Err(srv::LookupError::NotFound(_) | srv::LookupError::NoTarget(_)) => Vec::new(),
        Err(error @ srv::LookupError::Failed(..)) => return Err(failed(error.to_string())),
    };
    targets.sort_by_cached_key(|srv| format!("{}.{}{}{}", srv.host, srv.port, srv.priority, srv.weight));
    let records = targets.iter().map(|srv| {
        Value::Object(HashMap::from([
            ("Target".to_owned(), format!("{}.", srv.host).into()),
            ("Port".to_owned(), srv.port.into()),
            ("Priority".to_owned(), srv.priority.into()),
            ("Weight".to_owned(), srv.weight.into()),
        ]))
    });
    Ok(Value::Array(records.collect()))
}

fn join(args: &[Value]) -> FuncResult {
    match args {
        [Value::Array(items), between] => {
            let items: Vec<_> = items.iter().map(text).collect::<Result<_, _>>()?;
            Ok(items.join(&text(between)?).into())
        }
        _ => Err(failed("join takes a list and a text".to_owned())),
    }
}

/// `replace TEXT OLD NEW COUNT`; a negative count replaces all.
fn replace(args: &[Value]) -> FuncResult {
    let [whole, old, new, count] = texts(args)?;
    Ok(match usize::try_from(number(&count)?) {
        Ok(count) => whole.replacen(&old, &new, count),
        Err(_) => whole.replace(&old, &new),
    }
    .into())
}

/// `null` gives the `empty` value.
fn parsed(args: &[Value], empty: Value) -> FuncResult {
    let value: Option<_> = serde_json::from_str(&one(args)?).map_err(|error| failed(format!("json: {error}")))?;
    Ok(value.map_or(empty, of_json))
}

fn of_json(value: serde_json::Value) -> Value {
    match value {
        serde_json::Value::Null => Value::Nil,
        serde_json::Value::Bool(value) => value.into(),
        serde_json::Value::Number(value) => match value.as_i64() {
            Some(value) => value.into(),
            None => value.as_f64().unwrap_or(f64::NAN).into(),
        },
        serde_json::Value::String(value) => value.into(),
        serde_json::Value::Array(items) => Value::Array(items.into_iter().map(of_json).collect()),
        serde_json::Value::Object(fields) => {
            Value::Map(fields.into_iter().map(|(name, value)| (name, of_json(value))).collect())
        }
    }
}

fn map(args: &[Value]) -> FuncResult {
    if !args.len().is_multiple_of(2) {
        return Err(failed("map takes pairs of a name and a value".to_owned()));
    }
    let pairs = args.chunks(2).map(|pair| match &pair[1] {
        Value::NoValue => Ok((text(&pair[0])?, Value::Nil)),
        value => Ok((text(&pair[0])?, value.clone())),
    });
    pairs.collect::<Result<_, _>>().map(Value::Map)
}

fn reverse(args: &[Value]) -> FuncResult {
    match args {
        [Value::Array(items)] => Ok(Value::Array(items.iter().rev().cloned().collect())),
        _ => Err(failed("reverse takes a list".to_owned())),
    }
}

fn base64_decode(args: &[Value]) -> FuncResult {
    // Go skips line breaks and unused bits.
    let engine = GeneralPurpose::new(&base64::alphabet::STANDARD, PAD.with_decode_allow_trailing_bits(true));
    let decoded = engine.decode(one(args)?.replace(['\r', '\n'], ""));
    let decoded = decoded.map_err(|error| failed(format!("base64Decode: {error}")))?;
    Ok(to_text(&decoded).into())
}

fn seq(args: &[Value]) -> FuncResult {
    let [first, last] = texts(args)?;
    Ok(Vec::from_iter(number(&first)?..=number(&last)?).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As confd renders them.
    #[test]
    fn templates_of_confd_are_rendered() {
        let keys = [
            ("/app/servers/b", "10.0.0.2:80"),
            ("/app/servers/a", "10.0.0.1:80"),
            ("/app/db/url", "postgres://x"),
            ("/app/flags", r#"{"on":true,"ports":[1,2]}"#),
            ("/app/name", "shop"),
        ];
        let keys = || keys.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        for (template, wanted) in [
            (r#"{{getv "/app/name"}}-{{getv "/app/none" "default"}}"#, "shop-default"),
            (
                r#"{{range gets "/app/servers/*"}}{{base .Key}}={{.Value}};{{end}}"#,
                "a=10.0.0.1:80;b=10.0.0.2:80;",
            ),
            (
                r#"{{range getvs "/app/*"}}[{{.}}]{{end}}"#,
                r#"[shop][{"on":true,"ports":[1,2]}]"#,
            ),
            (
                r#"{{range ls "/app"}}{{.}} {{end}}{{range lsdir "/app"}}{{.}} {{end}}"#,
                "db flags name servers db servers ",
            ),
            (r#"{{if exists "/app/db/url"}}yes{{else}}no{{end}}"#, "yes"),
            (r#"{{with get "/app/name"}}{{.Key}}{{end}}"#, "/app/name"),
            (
                r#"{{$flags := json (getv "/app/flags")}}{{if $flags.on}}{{range $flags.ports}}{{.}},{{end}}{{end}}"#,
                "1,2,",
            ),
            (
                r#"{{join (split "a:b" ":") "-"}} {{toUpper "x"}} {{replace "aaa" "a" "b" 2}}"#,
                "a-b X bba",
            ),
            (
                r#"{{add 1 2}} {{range seq 1 3}}{{.}}{{end}} {{trimSuffix "a.conf" ".conf"}}"#,
                "3 123 a",
            ),
        ] {
            assert_eq!(render(template, keys()).unwrap(), wanted, "{template}");
        }
        let error = render(r#"{{getv "/nope"}}"#, keys()).unwrap_err().to_string();
        assert!(error.contains("key does not exist: /nope"), "{error}");
    }

    #[test]
    fn results_equal_those_recorded_from_confd() {
        let clock: Func = |_| Ok("2021-03-04 17:06:07.0123 +0000 UTC".into());
        let functions = [FUNCTIONS, &[("datetime", clock)]].concat();
        let keys = ["/top", "/a/x", "/a/y", "/a/zz", "/a/*", "/a/d/e", "/a/d/f/g", "/ab/c"];
        let keys = BTreeMap::from(keys.map(|key| (key.to_owned(), path::base(key).to_uppercase())));
        let mut differences = Vec::new();
        for line in include_str!("confd-results.txt")
            .lines()
            .filter(|line| !line.starts_with('#'))
        {
            let (template, expected) = line.split_once(" => ").unwrap();
            let rendered = render_with(&functions, template, keys.clone());
            if rendered.as_deref().unwrap_or("ERROR") != expected {
                differences.push(format!("{line}, but got {rendered:?}"));
            }
        }
        assert!(differences.is_empty(), "{}", differences.join("\n"));
    }

    #[test]
    fn a_star_stops_at_a_slash() {
        for (pattern, key, does) in [
            ("/a/*", "/a/b", true),
            ("/a/*", "/a/b/c", false),
            ("/a/*/c", "/a/b/c", true),
            ("/a/x*y", "/a/x12y", true),
            ("/a/?", "/a/bc", false),
        ] {
            assert_eq!(Pattern::parse(pattern).unwrap().matches(key), does, "{pattern} {key}");
        }
    }
}
