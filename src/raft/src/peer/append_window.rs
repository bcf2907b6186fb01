//! Limits the appends that are in flight to one follower.
//!
//! A follower responds to an append only after its sync, but applies the entries as soon as they are committed. So the
//! window must hold all entries of a slow sync, or the follower's clients would wait for its disk. The window also
//! limits what the follower holds in memory while its disk hangs.

use futures_util::{Stream, StreamExt, stream};
use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// Appends in flight to one follower at most.
pub const APPENDS_MAX: usize = 4096;

/// The memory that an append in progress takes on the follower, besides its entries.
const APPEND_OVERHEAD_BYTES: usize = 1 << 10;

/// An append that has been sent.
pub(super) struct SentAppend<R> {
    pub bytes: usize,
    pub response: R,
}

/// Takes appends from `sent` while less than `bytes_max` is in flight, and yields their responses in the same order.
pub(super) fn in_window<R: Future + Unpin>(
    sent: impl Stream<Item = SentAppend<R>> + Unpin,
    bytes_max: usize,
) -> impl Stream<Item = R::Output> + Unpin {
    let mut sent = sent.fuse();
    let mut in_flight = VecDeque::new();
    let mut bytes = 0;
    stream::poll_fn(move |cx: &mut Context<'_>| {
        while in_flight.len() < APPENDS_MAX
            && bytes < bytes_max
            && let Poll::Ready(Some(append)) = sent.poll_next_unpin(cx)
        {
            bytes += append.bytes + APPEND_OVERHEAD_BYTES;
            in_flight.push_back(append);
        }
        let Some(oldest) = in_flight.front_mut() else {
            return if sent.is_done() {
                Poll::Ready(None)
            } else {
                Poll::Pending
            };
        };
        let response = ready!(Pin::new(&mut oldest.response).poll(cx));
        bytes -= oldest.bytes + APPEND_OVERHEAD_BYTES;
        in_flight.pop_front();
        Poll::Ready(Some(response))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::cell::RefCell;
    use tokio::sync::oneshot;

    /// How many appends of this size are sent to a follower that does not respond, and how many after one response.
    fn sent_counts(bytes: usize, bytes_max: usize) -> (usize, usize) {
        let responders = RefCell::new(VecDeque::new());
        let appends = stream::repeat_with(|| {
            let (responder, response) = oneshot::channel();
            responders.borrow_mut().push_back(responder);
            SentAppend { bytes, response }
        });
        let mut responses = in_window(appends, bytes_max);
        assert!(responses.next().now_or_never().is_none());
        let before = responders.borrow().len();
        responders.borrow_mut().pop_front().unwrap().send(7).unwrap();
        assert_eq!(responses.next().now_or_never(), Some(Some(Ok(7))));
        assert!(responses.next().now_or_never().is_none());
        let after = responders.borrow().len() + 1;
        (before, after)
    }

    #[test]
    fn the_window_is_limited_by_bytes_and_by_appends() {
        assert_eq!(sent_counts(1 << 20, 16 << 20), (16, 17));
        assert_eq!(sent_counts(2 << 20, 1 << 20), (1, 2), "a larger append goes alone");
        assert_eq!(sent_counts(0, 1 << 20), (1024, 1025));
        assert_eq!(sent_counts(100, 16 << 20), (APPENDS_MAX, APPENDS_MAX + 1));
    }
}
