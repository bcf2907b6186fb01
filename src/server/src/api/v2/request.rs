//! A request for keys: its fields, checked in etcd's order.

use http::Method;
use quorate_store::tables::v2::path;
use quorate_types::go::parse_bool;
use quorate_types::proto::quorate::V2Write;
use quorate_types::proto::quorate::v2_write::Kind;

use super::error::{KeyError, Refusal};
use super::form::Form;

/// Most names in the path of a key. One request with a path of 64 KiB could otherwise create 30,000 directories, each
/// stored with its whole path.
const DEPTH_MAX: usize = 128;

/// Most bytes in the paths of all directories above a key together, for the same reason.
const DIRECTORY_BYTES_MAX: usize = 256 << 10;

#[derive(Debug)]
pub struct KeyRequest {
    /// Clean.
    pub path: Vec<u8>,
    pub recursive: bool,
    pub quorum: bool,
    pub wait: bool,
    /// 0: from now on.
    pub wait_index: u64,
    pub stream: bool,
    /// The response to a successful write shows no nodes.
    pub no_value: bool,
    pub value: Vec<u8>,
    dir: bool,
    ttl: Option<u64>,
    refresh: bool,
    prev_value: Vec<u8>,
    prev_index: u64,
    prev_exist: Option<bool>,
}

impl KeyRequest {
    /// `path` is what follows `/v2/keys`.
    pub fn read(method: &Method, path: &[u8], form: &Form<'_>) -> Result<Self, KeyError> {
        let refuse = |refusal, cause: &str| KeyError::new(refusal, cause);
        let text = |name: &str| form.get(name).map(String::from_utf8_lossy);
        let index = |name: &str| match form.get(name).map(decimal) {
            None => Ok(0),
            Some(index) => {
                index.ok_or_else(|| refuse(Refusal::IndexNotANumber, &format!("invalid value for {name:?}")))
            }
        };
        let invalid = |cause: &str| refuse(Refusal::InvalidField, cause);
        let flag = |name: &str| match text(name) {
            None => Ok(None),
            Some(text) => parse_bool(&text).map(Some).ok_or(()),
        };
        let switch = |name: &str| match flag(name) {
            Ok(flag) => Ok(flag.unwrap_or_default()),
            Err(()) => Err(invalid(&format!("invalid value for {name:?}"))),
        };
        let prev_index = index("prevIndex")?;
        let wait_index = index("waitIndex")?;
        let recursive = switch("recursive")?;
        switch("sorted")?; // all responses are sorted
        let wait = switch("wait")?;
        let dir = switch("dir")?;
        let quorum = switch("quorum")?;
        let stream = switch("stream")?;
        if wait && method != Method::GET {
            return Err(invalid(r#""wait" can only be used with GET requests"#));
        }
        let prev_value = form.get("prevValue");
        if prev_value.is_some_and(<[u8]>::is_empty) {
            return Err(refuse(Refusal::PrevValueRequired, r#""prevValue" cannot be empty"#));
        }
        let no_value = switch("noValueOnSuccess")?;
        let ttl = match form.get("ttl").filter(|ttl| !ttl.is_empty()).map(decimal) {
            Some(None) => return Err(refuse(Refusal::TtlNotANumber, r#"invalid value for "ttl""#)),
            ttl => ttl.flatten(),
        };
        let prev_exist = flag("prevExist").map_err(|()| invalid("invalid value for prevExist"))?;
        let refresh = flag("refresh").map_err(|()| invalid("invalid value for refresh"))?;
        let refresh = refresh.unwrap_or_default();
        let value = form.get("value").unwrap_or_default();
        if refresh && !value.is_empty() {
            return Err(refuse(Refusal::RefreshWithValue, "A value was provided on a refresh"));
        }
        if refresh && ttl.is_none() {
            return Err(refuse(Refusal::RefreshWithoutTtl, "No TTL value set"));
        }
        let path = path::clean(path).into_owned();
        let writes = method == Method::PUT || method == Method::POST;
        if writes && path::names(&path).count() > DEPTH_MAX {
            let cause = format!("a key may have {DEPTH_MAX} names at most");
            return Err(refuse(Refusal::InvalidForm, &cause));
        }
        if writes && path::above(&path).map(<[u8]>::len).sum::<usize>() > DIRECTORY_BYTES_MAX {
            let cause = format!(
                "the paths of the directories above a key may have {DIRECTORY_BYTES_MAX} bytes together; use fewer or \
                 shorter names"
            );
            return Err(refuse(Refusal::InvalidForm, &cause));
        }
        Ok(Self {
            path,
            recursive,
            quorum,
            wait,
            wait_index,
            stream,
            no_value,
            value: value.to_owned(),
            dir,
            ttl,
            refresh,
            prev_value: prev_value.unwrap_or_default().to_owned(),
            prev_index,
            prev_exist,
        })
    }

    /// The command of a POST, PUT or DELETE.
    pub fn command(self, method: &Method) -> V2Write {
        let compares = self.prev_index > 0 || !self.prev_value.is_empty();
        let kind = match (method, self.prev_exist) {
            (&Method::POST, _) => Kind::CreateInOrder,
            (&Method::DELETE, _) if compares => Kind::CompareAndDelete,
            (&Method::DELETE, _) => Kind::Delete,
            (_, Some(false)) => Kind::Create,
            _ if compares => Kind::CompareAndSwap,
            (_, Some(true)) => Kind::Update,
            (_, None) => Kind::Set,
        };
        V2Write {
            kind: kind as i32,
            path: self.path.into(),
            value: self.value.into(),
            dir: self.dir,
            recursive: self.recursive,
            ttl_secs: self.ttl,
            refresh: self.refresh,
            prev_value: self.prev_value.into(),
            prev_index: self.prev_index,
            // Authorization fills it in.
            users_version: 0,
        }
    }
}

/// A number without a sign.
fn decimal(text: &[u8]) -> Option<u64> {
    let digits = std::str::from_utf8(text).ok()?;
    digits
        .bytes()
        .all(|byte| byte.is_ascii_digit())
        .then(|| digits.parse().ok())?
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(method: &Method, query: &str) -> Result<KeyRequest, KeyError> {
        let mut form = Form::default();
        form.add(query.as_bytes()).unwrap();
        KeyRequest::read(method, b"/a/", &form)
    }

    #[test]
    fn verbs_and_conditions_choose_the_command() {
        let kind = |method: Method, query| read(&method, query).unwrap().command(&method).kind();
        for (method, query, expected) in [
            (Method::PUT, "value=1", Kind::Set),
            (Method::PUT, "prevExist=true", Kind::Update),
            (Method::PUT, "prevExist=false&prevIndex=3", Kind::Create),
            (Method::PUT, "prevExist=true&prevIndex=3", Kind::CompareAndSwap),
            (Method::PUT, "prevValue=x", Kind::CompareAndSwap),
            (Method::PUT, "prevIndex=0", Kind::Set),
            (Method::POST, "prevExist=true", Kind::CreateInOrder),
            (Method::DELETE, "recursive=1", Kind::Delete),
            (Method::DELETE, "prevIndex=3", Kind::CompareAndDelete),
        ] {
            assert_eq!(kind(method, query), expected, "{query}");
        }
    }

    #[test]
    fn a_path_is_not_endless() {
        let deep = |names: usize, method: &Method| {
            let read = KeyRequest::read(method, "/a".repeat(names).as_bytes(), &Form::default());
            read.is_ok()
        };
        assert!(deep(DEPTH_MAX, &Method::PUT) && !deep(DEPTH_MAX + 1, &Method::PUT));
        assert!(deep(DEPTH_MAX + 1, &Method::GET), "there is no such key");
    }

    #[test]
    fn fields_are_checked_in_etcds_order() {
        let refused = |query: &str| {
            let body = format!("{:?}", read(&Method::PUT, query).unwrap_err());
            body
        };
        for (query, cause) in [
            ("prevIndex=-1&recursive=x", r#"invalid value for "prevIndex""#),
            ("ttl=x&wait=true", r#""wait" can only be used with GET requests"#),
            ("prevValue=&ttl=x", r#""prevValue" cannot be empty"#),
            ("prevExist=&ttl=1.5", r#"invalid value for "ttl""#),
            ("prevExist=", "invalid value for prevExist"),
            ("refresh=true&value=1", "A value was provided on a refresh"),
            ("refresh=true&ttl=", "No TTL value set"),
        ] {
            let expected = format!("{:?}", cause.as_bytes());
            assert!(refused(query).contains(&expected), "{query}: {}", refused(query));
        }
    }
}
