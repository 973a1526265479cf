//! The memory of messages that the application keeps.

use super::{read, record, response};

#[test]
fn a_kept_message_does_not_keep_its_response() {
    let sizes = [100, 4 << 20, 4 << 20, 4 << 20, 100];
    let response = response(&sizes.map(|size| record(0, vec![b'.'; size])));
    for (index, size) in sizes.into_iter().enumerate() {
        let kept = read(response.clone()).swap_remove(index).unwrap();
        assert_eq!(kept.body().len(), size);
        assert!(response.is_unique(), "message {index} shares the response");
    }
}

#[test]
fn a_message_that_is_most_of_its_response_is_not_copied() {
    let response = response(&[record(0, "small"), record(1, vec![b'.'; 4 << 20])]);
    let messages = read(response.clone());
    let large = messages[1].as_ref().unwrap().body();
    assert!(response.as_ptr_range().contains(&large.as_ptr()));
}
