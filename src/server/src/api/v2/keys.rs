//! `/v2/keys`: reads, writes and waits.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures_util::stream;
use http::Method;
use http::request::Parts;
use quorate_edge::admission::{self, Received};
use quorate_edge::http::RequestBody;
use quorate_edge::http::response::only_methods;
use quorate_history::numbers;
use quorate_store::command::{Command, Reply};
use quorate_store::tables::v2::event::Action;
use quorate_store::tables::v2::json;
use quorate_store::tables::v2::listing::{Cancelled, Listing};
use quorate_types::Error;

use super::backlog::SharedEvent;
use super::body::{check_escaped_length, read_form};
use super::clock::TimeOfDay;
use super::discovery_limits;
use super::error::{KeyError, Refusal};
use super::form::Form;
use super::request::KeyRequest;
use super::response::{self, number};
use super::waiters::{Ticket, WatchRequest};
use super::{Page, V2, with_cluster_id};
use crate::access::v2::{AuthVersions, Granted, Refused, V2Caller, V2Requirement};
use crate::access::{ATTEMPTS_MAX, Access};
use crate::fence;
use crate::member::{Member, refuse_if_stale};
use crate::tenants::Tenant;
use crate::tenants::watchers::Permit;
use quorate_telemetry::activity::scope::without_token;
use quorate_telemetry::activity::v2::{Caller, FromConsole, with_details};
use quorate_telemetry::latency::record::waiting;
use quorate_telemetry::latency::steps::Step;
use quorate_telemetry::metrics::v2_requests::Counted;

/// Bytes in the response to a write besides paths and values.
const RESPONSE_OVERHEAD_BYTES: usize = 256;

/// Memory that is reserved at once for the response to a read. Most values fit in.
const FIRST_BYTES: usize = 512;

/// Size of the parts of a long response. A connection holds one of them for a client that does not read.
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
        let mut counted = Counted::begin();
        let result = match head.method {
            Method::HEAD | Method::GET => {
                let admitted = body.ticket().clone();
                self.handle_read(member, caller, path, head, &admitted, &mut counted)
                    .await
            }
            Method::PUT | Method::POST | Method::DELETE => {
                self.handle_write(member, caller, path, head, body, &mut counted).await
            }
            _ => return only_methods("HEAD,GET,PUT,POST,DELETE"),
        };
        let response = result.unwrap_or_else(|error| error.to_response());
        self.counts.requests.end(&counted, response.status());
        with_cluster_id(response, member)
    }

    async fn handle_write(
        &self,
        member: &Arc<Member>,
        caller: &V2Caller,
        path: &[u8],
        head: &Parts,
        body: RequestBody,
        counted: &mut Counted,
    ) -> Result<Response, KeyError> {
        let access = Access::Write;
        let requirement = |recursive| V2Requirement::Keys {
            access,
            path,
            recursive,
        };
        // The check comes before the body. Its refusal comes after a short one, because etcd reports invalid fields
        // first.
        let granted = match caller.check(member, requirement(false)).await {
            Ok(granted) => Some(granted),
            Err(Refused::Credentials) => None,
            Err(undecided) => return Err(undecided.into()),
        };
        body.ticket()
            .authenticate(granted.as_ref().map(drop).ok_or(Error::PermissionDenied.into()));
        let escaped_bytes_max = body.ticket().body_bytes_max();
        let mut form = match head.method {
            Method::DELETE => Received::default(),
            _ => waiting(Step::Arrival, pin!(read_form(&head.headers, body))).await?,
        };
        // The command takes the place of the form in the reserved memory.
        let request = parse(head, path, &std::mem::take(&mut form.bytes))?;
        caller.set_scope(request.recursive, false);
        check_escaped_length(&request.value, escaped_bytes_max)?;
        refuse_if_stale()?;
        let mut granted = granted.ok_or(Refused::Credentials)?;
        let requirement = requirement(request.recursive);
        if request.recursive || granted.versions != AuthVersions::of(&member.store) {
            granted = caller.check(member, requirement).await?;
        }
        self.counts.requests.accept(counted, &head.method, false, false);
        self.write(
            member,
            caller,
            requirement,
            granted,
            &mut Write::of(request, &head.method),
        )
        .await
    }

    async fn handle_read(
        &self,
        member: &Arc<Member>,
        caller: &V2Caller,
        path: &[u8],
        head: &Parts,
        admitted: &admission::Ticket,
        counted: &mut Counted,
    ) -> Result<Response, KeyError> {
        let method = &head.method;
        let request = parse(head, path, &[])?;
        caller.set_scope(request.recursive, request.wait);
        refuse_if_stale()?;
        let requirement = V2Requirement::Keys {
            access: Access::Read,
            path,
            recursive: request.recursive,
        };
        let mut granted = caller.check(member, requirement).await?;
        admitted.authenticate(Ok(()));
        self.counts
            .requests
            .accept(counted, method, request.quorum, request.wait);
        if let Some(tenant) = tenant(member, caller) {
            waiting(Step::Limit, Box::pin(tenant.admit_v2(member, None))).await?;
        }
        if request.wait {
            fence::admit(member, &head.headers).await?;
            Box::pin(admitted.keep_open(2 * path.len())).await?;
        }
        for _ in 0..ATTEMPTS_MAX {
            if let Some(registry) = &self.registry {
                Box::pin(registry.check_read(member, caller, &request.path)).await?;
            }
            let response = if request.wait && !(request.quorum && *method == Method::GET) {
                self.wait(member, caller, head, &request)
            } else {
                self.read(member, caller, head, &request).await
            };
            // The data may be newer than the caller's permissions.
            if granted.versions == AuthVersions::of(&member.store) {
                return response;
            }
            granted = caller.check(member, requirement).await?;
        }
        Err(Error::AuthOldRevision.into())
    }

    async fn write(
        &self,
        member: &Arc<Member>,
        caller: &V2Caller,
        requirement: V2Requirement<'_>,
        mut granted: Granted,
        write: &mut Write,
    ) -> Result<Response, KeyError> {
        if let Some(tenant) = tenant(member, caller) {
            waiting(Step::Limit, Box::pin(tenant.admit_v2(member, Some(&write.command)))).await?;
        }
        let cost = if write.grows { write.bytes as u64 + 1 } else { 0 };
        member.check_quota(cost).await?;
        let _guard = match &self.registry {
            Some(registry) => Box::pin(registry.check_write(member, &write.command)).await?,
            None => None,
        };
        write.set_auth_version(&granted);
        let mut attempts = 1;
        let reply = loop {
            match member.propose(&granted.principal, &write.command).await?.result {
                // Users or roles have changed since, and nothing was written.
                Err(Error::AuthOldRevision | Error::UserEmpty | Error::UserNotFound | Error::PermissionDenied)
                    if attempts < ATTEMPTS_MAX =>
                {
                    attempts += 1;
                    granted = caller.check(member, requirement).await?;
                    write.set_auth_version(&granted);
                }
                result => break result?,
            }
        };
        let Reply::V2(_, result) = reply else {
            return Err(KeyError::new(Refusal::Internal, "the reply does not match the command"));
        };
        let event = result?;
        let is_new = event.action == Action::Create || event.action == Action::Set && event.before.is_none();
        // Only the response to such a write can leave out the nodes.
        let stores = matches!(
            event.action,
            Action::Set | Action::Create | Action::Update | Action::CompareAndSwap
        );
        // The response shows the key as it was and as it is.
        let mut body = String::with_capacity(RESPONSE_OVERHEAD_BYTES + 2 * write.bytes);
        if write.no_value && stores {
            body.push_str(&format!(r#"{{"action":"{}"}}"#, event.action.name()));
        } else {
            json::event(&mut body, &event, &|end| self.time(member, true)(end));
        }
        body.push('\n');
        let mut response = response::json(if is_new { 201 } else { 200 }, body);
        if event.action == Action::Create {
            response = with_details(&member.activity, response, |line| {
                line.text("created_key", without_token(&event.node.path));
            });
        }
        Ok(with_headers(response, member, event.index))
    }

    async fn read(
        &self,
        member: &Arc<Member>,
        caller: &V2Caller,
        head: &Parts,
        request: &KeyRequest,
    ) -> Result<Response, KeyError> {
        if request.quorum && head.method == Method::GET {
            fence::linearize(member, &head.headers).await?;
        }
        let (index, ends, found) = member.store.v2(|keys| {
            let ends = keys.has_expiries();
            let now = if ends { member.node.v2_time() } else { 0 };
            (keys.index(), ends, keys.get(&request.path, request.recursive, now))
        });
        self.counts.read(request.recursive, found.is_ok());
        let mut rest = RemainingBody {
            listing: found?,
            time: self.time(member, ends),
            ended: false,
            payer: tenant(member, caller).map(|tenant| (tenant, member.clone())),
        };
        // An export must have all that the deletion of its directory removes.
        if head.extensions.get::<FromConsole>().is_some() {
            rest.listing.show_hidden();
        }
        if let Some(page) = head.extensions.get::<Page>() {
            rest.listing.page(&page.after, page.children);
        }
        let mut first = String::with_capacity(FIRST_BYTES);
        first.push_str(r#"{"action":"get","node":"#);
        rest.fill(&mut first)
            .map_err(|error| KeyError::new(Refusal::Internal, error.to_string()))?;
        let body = if rest.ended {
            Body::from(first)
        } else {
            let parts = stream::iter([Ok(first.into())]);
            let more = stream::unfold(rest, |mut rest| async { rest.next().map(|part| (part, rest)) });
            Body::from_stream(stream::StreamExt::chain(parts, more))
        };
        Ok(with_headers(response::json(200, body), member, index))
    }

    fn wait(
        &self,
        member: &Member,
        caller: &V2Caller,
        head: &Parts,
        request: &KeyRequest,
    ) -> Result<Response, KeyError> {
        let permit = tenant(member, caller).map(|tenant| tenant.open_v2_wait(member, request.path.len()));
        let permit = permit.transpose()?;
        self.counts.wait_requested();
        let watch = WatchRequest {
            path: request.path.clone(),
            recursive: request.recursive,
            stream: request.stream,
        };
        let signed = |index| i64::try_from(index).unwrap_or(i64::MAX);
        let (index, missed, ticket) = member.store.v2(|keys| {
            let mut since = match request.wait_index {
                0 => keys.index() + 1,
                // The events of index 1 are cleared, so the client reads its keys again.
                since if numbers::is_of_lost_history(signed(since), signed(keys.index())) => 1,
                since => since,
            };
            let mut missed = VecDeque::new();
            loop {
                let found = keys.history().first_since(&watch.path, watch.recursive, since);
                let Some(event) = found.map_err(|error| event_error(error, keys.index()))? else {
                    break;
                };
                since = event.index + 1;
                if self.registry.is_some() && discovery_limits::hides(&watch.path, event) {
                    continue;
                }
                missed.push_back(self.waiters.backlog.notice(event));
                if !watch.stream {
                    return Ok((keys.index(), missed, None));
                }
            }
            let ticket = self.waiters.add(&watch, since).ok_or(Error::Stopped)?;
            Ok::<_, KeyError>((keys.index(), missed, Some(ticket)))
        })?;
        let response = WatchBody {
            missed,
            unfinished: None,
            ticket,
            fence: fence::Signal::of(&head.headers),
            _permit: permit,
            stream: watch.stream,
            time: self.time(member, true),
        };
        let lines = stream::unfold(response, |mut response| async {
            response.next().await.map(|line| (line, response))
        });
        let body = Body::from_stream(lines);
        Ok(with_headers(response::json(200, body), member, index))
    }

    /// Formats when keys expire. Without `ends` there are none, and it costs nothing.
    fn time(&self, member: &Member, ends: bool) -> impl Fn(i64) -> String + Send + use<> {
        let time = if ends {
            TimeOfDay::of(&self.clock, member.node.v2_time())
        } else {
            TimeOfDay::default()
        };
        time.text()
    }
}

fn tenant(member: &Member, caller: &V2Caller) -> Option<Tenant> {
    member.tenant(caller.name(), caller.socket_address())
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

/// Adds the headers of all successful responses.
fn with_headers(mut response: Response, member: &Member, index: u64) -> Response {
    number(&mut response, response::ETCD_INDEX, index);
    number(&mut response, response::RAFT_INDEX, member.store.applied_index());
    number(&mut response, response::RAFT_TERM, member.node.term());
    response
}

/// A requested write. The functions that wait for it borrow it, because each would otherwise make room for a copy.
struct Write {
    command: Command,
    /// The size of path and value.
    bytes: usize,
    grows: bool,
    no_value: bool,
}

impl Write {
    fn of(request: KeyRequest, method: &Method) -> Self {
        let no_value = request.no_value;
        let command = request.command(method);
        Self {
            bytes: command.path.len() + command.value.len(),
            command: Command::V2Write(command),
            grows: *method != Method::DELETE,
            no_value,
        }
    }

    /// Records the version of the users by which the caller is authorized.
    fn set_auth_version(&mut self, granted: &Granted) {
        if let Command::V2Write(write) = &mut self.command {
            write.users_version = granted.versions.v2;
        }
    }
}

/// The rest of a long response.
struct RemainingBody<T> {
    listing: Listing,
    time: T,
    ended: bool,
    /// The caller, if it has a limit.
    payer: Option<(Tenant, Arc<Member>)>,
}

impl<T: Fn(i64) -> String> RemainingBody<T> {
    fn next(&mut self) -> Option<Result<Bytes, Cancelled>> {
        if self.ended {
            return None;
        }
        let mut part = String::with_capacity(PART_BYTES + 1024);
        Some(self.fill(&mut part).map(|()| part.into()))
    }

    fn fill(&mut self, part: &mut String) -> Result<(), Cancelled> {
        self.ended = self.listing.write(part, PART_BYTES, &self.time)?;
        if let Some((tenant, member)) = &self.payer {
            tenant.charge_response(member, part.len());
        }
        if self.ended {
            part.push_str("}\n");
        }
        Ok(())
    }
}

/// The response to a client that waits.
struct WatchBody<T> {
    /// Events from before the request.
    missed: VecDeque<Arc<SharedEvent>>,
    /// A long event, and how much of it has been sent.
    unfinished: Option<(Arc<SharedEvent>, usize)>,
    /// `None` if the response is already complete.
    ticket: Option<Ticket>,
    fence: fence::Signal,
    _permit: Option<Permit>,
    stream: bool,
    time: T,
}

impl<T: Fn(i64) -> String> WatchBody<T> {
    /// A long event goes out in copied parts, so that a client which stops reading holds one part, and the backlog can drop
    /// the rest.
    async fn next(&mut self) -> Option<Result<Bytes, Error>> {
        const PART_BYTES: usize = 32 << 10;
        let (notice, sent) = match self.unfinished.take() {
            Some(unfinished) => unfinished,
            None => (self.next_event().await?, 0),
        };
        let Some(text) = notice.text(&self.time) else {
            // An error breaks the connection, so that the client does not take half an event for the response.
            return (sent > 0).then_some(Err(Error::TooManyRequests));
        };
        if text.len() <= PART_BYTES {
            return Some(Ok(text));
        }
        let end = text.len().min(sent + PART_BYTES);
        self.unfinished = (end < text.len()).then_some((notice, end));
        Some(Ok(Bytes::copy_from_slice(&text[sent..end])))
    }

    async fn next_event(&mut self) -> Option<Arc<SharedEvent>> {
        let notice = match (self.missed.pop_front(), &mut self.ticket) {
            (Some(notice), _) => notice,
            (None, Some(ticket)) => tokio::select! {
                biased;
                notice = ticket.notices.recv() => notice?,
                // Clients retry after an empty response, and get the error then.
                () = self.fence.raised() => return None,
            },
            (None, None) => return None,
        };
        if !self.stream {
            self.ticket = None;
        }
        Some(notice)
    }
}

#[cfg(test)]
mod tests {
    use quorate_store::tables::v2::Tree;

    use super::super::backlog::Backlog;
    use super::*;

    #[tokio::test]
    async fn a_client_that_stops_within_a_long_event_holds_only_a_part_of_it() {
        let backlog = Backlog::new(0);
        let mut keys = Tree::new(0);
        let mut rewrite = || {
            let mut write = super::super::waiters::tests::write();
            write.value = Some(vec![b'v'; 500_000].into());
            keys.set(b"/a", write).unwrap();
            backlog.notice(&keys.take_changes()[0].event)
        };
        let mut body = WatchBody {
            missed: [rewrite()].into(),
            unfinished: None,
            ticket: None,
            fence: fence::Signal::of(&http::HeaderMap::new()),
            _permit: None,
            stream: true,
            time: |_| String::new(),
        };
        let part = body.next().await.unwrap().unwrap();
        assert!(part.len() < 100_000 && part.is_unique());
        rewrite();
        body.next().await.unwrap().unwrap_err();
    }
}
