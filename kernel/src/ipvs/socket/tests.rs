//! These tests use the generic netlink controller, which exists on every kernel and needs no privileges.

use std::assert_matches;

use super::super::codec::encode_attribute;
use super::*;

// <linux/genetlink.h>
const GENL_ID_CTRL: u16 = 0x10;
const CTRL_CMD_GETFAMILY: u8 = 3;
const CTRL_ATTR_FAMILY_NAME: u16 = 2;

fn get_family_request(name: &str) -> Request {
    let name = [name.as_bytes(), &[0]].concat();
    Request {
        family_id: GENL_ID_CTRL,
        command: CTRL_CMD_GETFAMILY,
        version: 2,
        attributes: encode_attribute(CTRL_ATTR_FAMILY_NAME, &name),
    }
}

#[tokio::test]
async fn batched_requests_get_one_result_each_in_order() {
    let mut socket = Socket::open().unwrap();
    for count in [0, 1, 2, MAX_BATCH_LEN, MAX_BATCH_LEN + 1, 5 * MAX_BATCH_LEN] {
        let should_fail = |at: usize| at % 3 == 2 || at == MAX_BATCH_LEN - 1;
        let requests: Vec<_> = (0..count)
            .map(|at| get_family_request(if should_fail(at) { "no such" } else { "nlctrl" }))
            .collect();
        let outcomes = socket.submit(&requests).await;
        assert_eq!(outcomes.len(), count);
        for (at, outcome) in outcomes.iter().enumerate() {
            match outcome {
                Ok(()) => assert!(!should_fail(at), "{at} of {count}"),
                Err(Failure::Errno(Errno::ENOENT)) => assert!(should_fail(at), "{at} of {count}"),
                Err(failure) => panic!("{at} of {count}: {failure:?}"),
            }
        }
    }
    // Unread responses are not mistaken for the response to the next request.
    assert_eq!(socket.query(&get_family_request("nlctrl")).await.unwrap().len(), 1);
}

#[tokio::test]
async fn lost_responses_fail_the_whole_batch_with_enobufs() {
    let mut socket = Socket::open().unwrap();
    // Make the receive buffer too small for the batch's responses.
    socket.handle.socket_ref().set_rx_buf_sz(1).unwrap();
    let requests: Vec<_> = (0..MAX_BATCH_LEN).map(|_| get_family_request("nlctrl")).collect();
    for outcome in socket.submit(&requests).await {
        assert_matches!(outcome, Err(Failure::Errno(Errno::ENOBUFS)));
    }
    socket.handle.socket_ref().set_rx_buf_sz(1 << 18).unwrap();
    assert_eq!(
        socket.query(&get_family_request("nlctrl")).await.unwrap().len(),
        1,
        "the next one is answered"
    );
}

#[tokio::test]
async fn dump_is_read_to_the_end() {
    let mut socket = Socket::open().unwrap();
    let request = Request { attributes: Attributes::new(), ..get_family_request("") };
    let families = socket.dump(&request).await.unwrap();
    assert!(families.entries.len() > 1, "{}", families.entries.len());
    assert!(
        (1..=families.entries.len()).contains(&families.datagram_count),
        "{}",
        families.datagram_count
    );
    // A socket's first datagram is one page. Later ones are as large as the reader's buffer, and all families fit into
    // one.
    let second_dump = socket.dump(&request).await.unwrap();
    assert_eq!(second_dump.entries.len(), families.entries.len());
    assert_eq!(second_dump.datagram_count, 1, "the end alone is no part");
}

#[tokio::test]
async fn abandoned_dump_does_not_disturb_the_next_one() {
    let request = Request { attributes: Attributes::new(), ..get_family_request("") };
    let family_count = Socket::open().unwrap().dump(&request).await.unwrap().entries.len();

    let mut socket = Socket::open().unwrap();
    // The kernel produces the first part, and then waits for it to be read.
    let mut abandoned = Vec::new();
    append_request(&mut abandoned, &request, NLM_F_REQUEST | NLM_F_DUMP, u32::MAX);
    socket.send(&abandoned).await.unwrap();

    // Loading a module may add a family meanwhile.
    assert!(socket.dump(&request).await.unwrap().entries.len() >= family_count);
    assert_eq!(socket.query(&get_family_request("nlctrl")).await.unwrap().len(), 1);
}

#[test]
fn datagram_is_split_at_message_lengths_without_overread() {
    let mut datagram = Vec::new();
    append_request(&mut datagram, &get_family_request("one"), NLM_F_REQUEST, 7);
    append_request(&mut datagram, &get_family_request("second"), NLM_F_REQUEST, 8);
    let found: Vec<_> =
        split_messages(&datagram).map(|message| message.unwrap().sequence).collect();
    assert_eq!(found, [7, 8]);

    assert_eq!(parse_message(&datagram).unwrap().1, 28, "the first one's length");
    for cut in 1..datagram.len() {
        let found: Vec<_> = split_messages(&datagram[..cut]).collect();
        let complete = found.iter().filter(|message| message.is_ok()).count();
        assert_eq!(complete, usize::from(cut >= 28), "cut at {cut}");
        assert_eq!(found.len() - complete, usize::from(cut != 28), "cut at {cut}");
    }
}
