//! Go's own template functions, where the engine's give another result, or give one where Go fails.

use std::mem::discriminant;

use gtmpl_ng::{Func, FuncError, Value, funcs};

use super::non_utf8::to_bytes;

/// The name of the function through which [`super::syntax`] pipes whatever a template prints.
pub const AS_PRINTED: &str = "asPrinted";

pub const BUILTINS: &[(&str, Func)] = &[
    ("eq", |args| is_equal(args).map(Value::from)),
    ("ne", |args| match args {
        [_, _] => Ok((!is_equal(args)?).into()),
        _ => funcs::ne(args),
    }),
    ("lt", |args| funcs::lt(ordered(args)?)),
    ("le", |args| funcs::le(ordered(args)?)),
    ("gt", |args| funcs::gt(ordered(args)?)),
    ("ge", |args| funcs::ge(ordered(args)?)),
    ("len", |args| match args {
        [Value::String(text)] => Ok(to_bytes(text).len().into()),
        [Value::Object(_)] => Err(FuncError::Generic("len takes a text, a list or a map".to_owned())),
        _ => funcs::len(args),
    }),
    ("index", |args| match args {
        [Value::Object(_), _, ..]
        | [
            Value::Map(_),
            Value::Number(_) | Value::Bool(_) | Value::Nil | Value::NoValue,
            ..,
        ] => Err(FuncError::Generic(
            "index takes a list and a number, or a map and a text".to_owned(),
        )),
        _ => funcs::index(args),
    }),
    ("print", |args| funcs::print(&printed(args))),
    ("println", |args| funcs::println(&printed(args))),
    ("printf", |args| match args.first() {
        Some(Value::String(format)) if format.contains("%#v") => {
            Err(FuncError::Generic("printf has no %#v".to_owned()))
        }
        _ => funcs::printf(&printed(args)),
    }),
    ("html", |args| funcs::html(&printed(args))),
    ("js", |args| funcs::js(&printed(args))),
    ("urlquery", |args| funcs::urlquery(&printed(args))),
    (AS_PRINTED, |args| {
        Ok(args.first().map_or(Value::Nil, with_structs_as_text))
    }),
];

/// Whether the first argument equals one of the others. A missing field equals `nil`.
fn is_equal(args: &[Value]) -> Result<bool, FuncError> {
    let [first, others @ ..] = args else {
        return Err(FuncError::AtLeastXArgs("eq".to_owned(), 2));
    };
    if others.is_empty() {
        return Err(FuncError::AtLeastXArgs("eq".to_owned(), 2));
    }
    let is_nil = |value: &Value| matches!(value, Value::Nil | Value::NoValue);
    for other in others {
        let is_equal = match (first, other) {
            _ if is_nil(first) || is_nil(other) => is_nil(first) && is_nil(other),
            (Value::Array(_) | Value::Map(_), _) => return Err(incomparable(first, other)),
            _ if discriminant(first) != discriminant(other) => return Err(incomparable(first, other)),
            _ => first == other,
        };
        if is_equal {
            return Ok(true);
        }
    }
    Ok(false)
}

fn ordered(args: &[Value]) -> Result<&[Value], FuncError> {
    match args {
        [Value::String(_), Value::String(_)] | [Value::Number(_), Value::Number(_)] => Ok(args),
        [one, other] => Err(incomparable(one, other)),
        _ => Ok(args),
    }
}

fn incomparable(one: &Value, other: &Value) -> FuncError {
    let advice = match (one, other) {
        (Value::String(_), Value::Number(_)) | (Value::Number(_), Value::String(_)) => {
            ": quote the number, or convert the text with atoi"
        }
        _ => "",
    };
    FuncError::Generic(format!("can't compare {} with {}{advice}", kind(one), kind(other)))
}

/// Names a value's type. An error has no value, because that may be a secret.
pub fn kind(value: &Value) -> &'static str {
    match value {
        Value::String(_) => "a text",
        Value::Number(_) => "a number",
        Value::Bool(_) => "a boolean",
        Value::Array(_) => "a list",
        Value::Map(_) => "a map",
        Value::Object(_) | Value::Function(_) => "a struct",
        Value::Nil | Value::NoValue => "a missing value",
    }
}

fn printed(args: &[Value]) -> Vec<Value> {
    let printed = |arg| match arg {
        &Value::NoValue => Value::Nil,
        arg => with_structs_as_text(arg),
    };
    args.iter().map(printed).collect()
}

/// Go prints a struct's fields in their order, and without their names.
fn with_structs_as_text(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let names = ["Key", "Value", "Target", "Port", "Priority", "Weight"];
            let fields = Vec::from_iter(names.iter().filter_map(|name| fields.get(*name)).map(Value::to_string));
            format!("{{{}}}", fields.join(" ")).into()
        }
        Value::Array(items) => Value::Array(items.iter().map(with_structs_as_text).collect()),
        value => value.clone(),
    }
}
