//! The bytes of `tests/fixtures/golden`, as seeds.

pub(crate) fn frames() -> Vec<Vec<u8>> {
    read([
        include_str!("../../fixtures/golden/vectors-5.5.0.tsv"),
        include_str!("../../fixtures/golden/vectors-4.9.7.tsv"),
    ])
}

pub(crate) fn records() -> Vec<Vec<u8>> {
    read([
        include_str!("../../../rocketmq-client/tests/golden/records-5.5.0.tsv"),
        include_str!("../../../rocketmq-client/tests/golden/records-4.9.7.tsv"),
    ])
}

/// The headers of the frames with this encoding byte.
pub(crate) fn headers(encoding: u8) -> Vec<Vec<u8>> {
    let header = |frame: Vec<u8>| {
        frame[8..][..u32::from_be_bytes([0, frame[5], frame[6], frame[7]]) as usize].to_vec()
    };
    frames().into_iter().filter(|frame| frame[4] == encoding).map(header).collect()
}

fn read(tables: [&str; 2]) -> Vec<Vec<u8>> {
    let bytes = |hex: &str| {
        (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hex")).collect()
    };
    tables.into_iter().flat_map(str::lines).filter_map(|line| line.rsplit('\t').next()).map(bytes).collect()
}
