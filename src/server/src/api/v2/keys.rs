//! `/v2/keys`: reads, writes and waits.

use std::collections::VecDeque;
use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures_util::stream;
use http::Method;
use http::request::Parts;
use quorate_edge::admission::{self, Received};
use quorate_edge::http::RequestBody;
use quorate_edge::http::answer::only_methods;
use quorate_store::command::{Command, Reply, V2_KNOWN};
use quorate_store::tables::v2::event::Action;
use quorate_store::tables::v2::json;
use quorate_store::tables::v2::listing::{Cancelled, Listing};
use quorate_types::Error;

use super::answer::{self, number};
use super::body::{check_escaped_length, read_form};
use super::clock::TimeOfDay;
use super::error::{KeyError, Refusal};
use super::form::Form;
use super::notice::Notice;
use super::registry;
use super::request::KeyRequest;
use super::waiters::{Ticket, Wanted};
use super::{V2, of_cluster};
use crate::access::v2::{Basis, Granted, Refused, V2Caller, V2Needs};
use crate::access::{ATTEMPTS_MAX, Access};
use crate::member::{Member, refuse_if_stale};

/// What the answer to a write contains beside paths and values.
const ANSWER_BYTES: usize = 256;

/// Memory that is reserved at once for the answer to a read. Most values fit in.
const FIRST_BYTES: usize = 512;

/// Size of the parts of a long answer. A connection holds one of them for a client that does not read.
const PART_BYTES: usize = 64 << 10;

impl V2 {
    /// `path` is what follows `/v2/keys`.
    pub(super) async fn keys(
        &self,
        member: &Arc<Member>,
        caller: &V2Caller,
        path: &[u8],
        head: &Parts,
        body: RequestBody,
    ) -> Response {
        let answered = match head.method {
            Method::HEAD | Method::GET => {
                let admitted = body.ticket().clone();
                self.answer_read(member, caller, path, head, &admitted).await
            }
            Method::PUT | Method::POST | Method::DELETE => self.answer_write(member, caller, path, head, body).await,
            _ => return only_methods("HEAD,GET,PUT,POST,DELETE"),
        };
        of_cluster(answered.unwrap_or_else(|error| error.answer()), member)
    }

    async fn answer_write(
        &self,
        member: &Arc<Member>,
        caller: &V2Caller,
        path: &[u8],
        head: &Parts,
        body: RequestBody,
    ) -> Result<Response, KeyError> {
        let access = Access::Write;
        let needs = |recursive| V2Needs::Keys {
            access,
            path,
            recursive,
        };
        // The check comes before the body. Its refusal comes after a short one, because etcd reports invalid fields first.
        let granted = match caller.check(member, needs(false)).await {
            Ok(granted) => Some(granted),
            Err(Refused::Credentials) => None,
            Err(unjudged) => return Err(unjudged.into()),
        };
        body.ticket()
            .authenticate(granted.as_ref().map(drop).ok_or(Error::PermissionDenied.into()));
        let escaped_bytes_max = body.ticket().limits().body_bytes;
        let mut form = match head.method {
            Method::DELETE => Received::default(),
            _ => read_form(&head.headers, body).await?,
        };
        // The command takes the place of the form in the reserved memory.
        let asked = parse(head, path, &std::mem::take(&mut form.bytes))?;
        check_escaped_length(&asked.value, escaped_bytes_max)?;
        refuse_if_stale()?;
        let (mut granted, needs) = (granted.ok_or(Refused::Credentials)?, needs(asked.recursive));
        if asked.recursive || granted.basis != Basis::of(&member.store) {
            granted = caller.check(member, needs).await?;
        }
        self.write(member, caller, needs, granted, &mut Write::of(asked, &head.method))
            .await
    }

    async fn answer_read(
        &self,
        member: &Arc<Member>,
        caller: &V2Caller,
        path: &[u8],
        head: &Parts,
        admitted: &admission::Ticket,
    ) -> Result<Response, KeyError> {
        let (method, asked) = (&head.method, parse(head, path, &[])?);
        refuse_if_stale()?;
        let needs = V2Needs::Keys {
            access: Access::Read,
            path,
            recursive: asked.recursive,
        };
        let mut granted = caller.check(member, needs).await?;
        admitted.authenticate(Ok(()));
        if asked.wait {
            Box::pin(admitted.keep_open(2 * path.len())).await?;
        }
        if !member.node.can_reach_level(V2_KNOWN) {
            return Err(Error::NotCapable.into());
        }
        for _ in 0..ATTEMPTS_MAX {
            if let Some(registry) = &self.registry {
                Box::pin(registry.check_read(member, caller, &asked.path)).await?;
            }
            let answer = match asked.wait && !(asked.quorum && *method == Method::GET) {
                true => self.wait(member, &asked),
                false => self.read(member, method, &asked).await,
            };
            // What was read may be newer than the caller's rights.
            if granted.basis == Basis::of(&member.store) {
                return answer;
            }
            granted = caller.check(member, needs).await?;
        }
        Err(Error::AuthOldRevision.into())
    }

    async fn write(
        &self,
        member: &Arc<Member>,
        caller: &V2Caller,
        needs: V2Needs<'_>,
        mut granted: Granted,
        write: &mut Write,
    ) -> Result<Response, KeyError> {
        if member.store.level() < V2_KNOWN && !Box::pin(member.reach_level(V2_KNOWN)).await? {
            return Err(Error::NotCapable.into());
        }
        member.check_quota(if write.grows { write.bytes as u64 + 1 } else { 0 })?;
        let _turn = match &self.registry {
            Some(registry) => Box::pin(registry.check_write(member, &write.command)).await?,
            None => None,
        };
        write.judged_by(&granted);
        let mut attempts = 1;
        let reply = loop {
            match member.propose(&granted.principal, &write.command).await?.result {
                // Users or roles have changed since, and nothing was written.
                Err(Error::AuthOldRevision | Error::UserEmpty | Error::UserNotFound | Error::PermissionDenied)
                    if attempts < ATTEMPTS_MAX =>
                {
                    attempts += 1;
                    granted = caller.check(member, needs).await?;
                    write.judged_by(&granted);
                }
                result => break result?,
            }
        };
        let Reply::V2(_, result) = reply else {
            return Err(KeyError::new(Refusal::Internal, "the reply does not match the command"));
        };
        let event = result?;
        let is_new = event.action == Action::Create || event.action == Action::Set && event.before.is_none();
        // The answer shows the key as it was and as it is.
        let mut body = String::with_capacity(ANSWER_BYTES + 2 * write.bytes);
        match write.no_value && event.action.stores() {
            true => body.push_str(&format!(r#"{{"action":"{}"}}"#, event.action.name())),
            false => json::event(&mut body, &event, &|end| self.time(member, true)(end)),
        }
        body.push('\n');
        let answer = answer::json(if is_new { 201 } else { 200 }, body);
        Ok(headed(answer, member, event.index))
    }

    async fn read(&self, member: &Member, method: &Method, asked: &KeyRequest) -> Result<Response, KeyError> {
        if asked.quorum && method == Method::GET {
            member.linearize().await?;
        }
        let (index, ends, found) = member.store.v2(|keys| {
            let ends = keys.has_ends();
            let now = if ends { member.node.v2_time() } else { 0 };
            (keys.index(), ends, keys.get(&asked.path, asked.recursive, now))
        });
        self.counts.read(found.is_ok());
        let mut rest = Rest {
            listing: found?,
            time: self.time(member, ends),
            ended: false,
        };
        let mut first = String::with_capacity(FIRST_BYTES);
        first.push_str(r#"{"action":"get","node":"#);
        rest.fill(&mut first)
            .map_err(|error| KeyError::new(Refusal::Internal, error.to_string()))?;
        let body = match rest.ended {
            true => Body::from(first),
            false => {
                let parts = stream::iter([Ok(first.into())]);
                let more = stream::unfold(rest, |mut rest| async { rest.next().map(|part| (part, rest)) });
                Body::from_stream(stream::StreamExt::chain(parts, more))
            }
        };
        Ok(headed(answer::json(200, body), member, index))
    }

    fn wait(&self, member: &Member, asked: &KeyRequest) -> Result<Response, KeyError> {
        let wanted = Wanted {
            path: asked.path.clone(),
            recursive: asked.recursive,
            stream: asked.stream,
        };
        let (index, missed, ticket) = member.store.v2(|keys| {
            let mut since = match asked.wait_index {
                0 => keys.index() + 1,
                since => since,
            };
            let mut missed = VecDeque::new();
            loop {
                let found = keys.history().first_since(&wanted.path, wanted.recursive, since);
                let Some(event) = found.map_err(|error| event_error(error, keys.index()))? else {
                    break;
                };
                since = event.index + 1;
                if self.registry.is_some() && registry::hides(&wanted.path, event) {
                    continue;
                }
                missed.push_back(self.waiters.backlog.notice(event));
                if !wanted.stream {
                    return Ok((keys.index(), missed, None));
                }
            }
            let ticket = self.waiters.add(&wanted, since).ok_or(Error::Stopped)?;
            Ok::<_, KeyError>((keys.index(), missed, Some(ticket)))
        })?;
        let answer = Waited {
            missed,
            ticket,
            stream: wanted.stream,
            time: self.time(member, true),
        };
        let lines = stream::unfold(answer, |mut answer| async {
            answer.next().await.map(|line| (line, answer))
        });
        let body = Body::from_stream(stream::StreamExt::map(lines, Ok::<Bytes, Error>));
        Ok(headed(answer::json(200, body), member, index))
    }

    /// Formats when keys expire. Without `ends` there are none, and it costs nothing.
    fn time(&self, member: &Member, ends: bool) -> impl Fn(i64) -> String + Send + use<> {
        let time = match ends {
            true => TimeOfDay::of(&self.clock, member.node.v2_time()),
            false => TimeOfDay::default(),
        };
        time.text()
    }
}

fn event_error(mut error: quorate_store::tables::v2::event::Error, index: u64) -> KeyError {
    error.index = index;
    error.into()
}

/// Reads the fields of a request from its form and its query.
fn parse(head: &Parts, path: &[u8], body: &[u8]) -> Result<KeyRequest, KeyError> {
    let mut form = Form::default();
    for text in [body, head.uri.query().unwrap_or_default().as_bytes()] {
        form.add(text)
            .map_err(|cause| KeyError::new(Refusal::InvalidForm, cause))?;
    }
    KeyRequest::read(&head.method, path, &form)
}

/// Adds the headers of all successful answers.
fn headed(mut response: Response, member: &Member, index: u64) -> Response {
    number(&mut response, answer::ETCD_INDEX, index);
    number(&mut response, answer::RAFT_INDEX, member.store.applied_index());
    number(&mut response, answer::RAFT_TERM, member.node.term());
    response
}

/// A write that is asked for. The functions that wait for it borrow it, because each would otherwise make room for a
/// copy.
struct Write {
    command: Command,
    /// What the path and the value take.
    bytes: usize,
    grows: bool,
    no_value: bool,
}

impl Write {
    fn of(asked: KeyRequest, method: &Method) -> Self {
        let no_value = asked.no_value;
        let command = asked.command(method);
        Self {
            bytes: command.path.len() + command.value.len(),
            command: Command::V2Write(command),
            grows: *method != Method::DELETE,
            no_value,
        }
    }

    /// Notes the users by which the caller has the right to it.
    fn judged_by(&mut self, granted: &Granted) {
        if let Command::V2Write(write) = &mut self.command {
            write.users_version = granted.basis.v2;
        }
    }
}

/// The rest of a long answer.
struct Rest<T> {
    listing: Listing,
    time: T,
    ended: bool,
}

impl<T: Fn(i64) -> String> Rest<T> {
    fn next(&mut self) -> Option<Result<Bytes, Cancelled>> {
        if self.ended {
            return None;
        }
        let mut part = String::with_capacity(PART_BYTES + 1024);
        Some(self.fill(&mut part).map(|()| part.into()))
    }

    fn fill(&mut self, part: &mut String) -> Result<(), Cancelled> {
        self.ended = self.listing.write(part, PART_BYTES, &self.time)?;
        if self.ended {
            part.push_str("}\n");
        }
        Ok(())
    }
}

/// The answer to a client that waits.
struct Waited<T> {
    /// Events from before the question.
    missed: VecDeque<Arc<Notice>>,
    /// `None` if the answer has already all that was asked for.
    ticket: Option<Ticket>,
    stream: bool,
    time: T,
}

impl<T: Fn(i64) -> String> Waited<T> {
    async fn next(&mut self) -> Option<Bytes> {
        let notice = match (self.missed.pop_front(), &mut self.ticket) {
            (Some(notice), _) => notice,
            (None, Some(ticket)) => ticket.notices.recv().await?,
            (None, None) => return None,
        };
        if !self.stream {
            self.ticket = None;
        }
        notice.text(&self.time)
    }
}

/// Whether the answer to this write can leave out the nodes.
trait Stores {
    fn stores(self) -> bool;
}

impl Stores for Action {
    fn stores(self) -> bool {
        matches!(self, Self::Set | Self::Create | Self::Update | Self::CompareAndSwap)
    }
}
