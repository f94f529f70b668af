//! Parses topic id changes from librdkafka's log, the only place where a consumer reports them.
//!
//! If a later release changes the wording, the topic watcher still detects a re-created topic, slightly later. A test
//! against a real broker checks the wording.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use featuregrid_protocol::ids::TopicId;
use rdkafka::ClientConfig;

/// Enables metadata debug logging, which emits a few lines per metadata request.
pub(super) fn enable_metadata_logging(config: &mut ClientConfig) {
    let debug = match config.get("debug") {
        Some(asked) if !asked.is_empty() => format!("{asked},metadata"),
        _ => "metadata".to_owned(),
    };
    config.set("debug", debug);
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TopicIdChange<'t> {
    pub(super) topic: &'t str,
    /// The topic's new id.
    pub(super) is: TopicId,
}

/// Parses `... Topic NAME changed id from ID to ID`. The first id is logged as a change from the zero id. A change to
/// the zero id is ignored, because it only means that a broker without topic ids has answered.
pub(super) fn parse_id_change(line: &str) -> Option<TopicIdChange<'_>> {
    let (head, ids) = line.split_once(" changed id from ")?;
    let (_, topic) = head.rsplit_once("Topic ")?;
    let (_, encoded_id) = ids.split_once(" to ")?;
    let bytes = BASE64_STANDARD_NO_PAD.decode(encoded_id.trim()).ok()?;
    let new_id = TopicId(bytes.try_into().ok()?);
    (new_id != TopicId::default()).then_some(TopicIdChange { topic, is: new_id })
}

#[cfg(test)]
mod tests {
    //! Uses the log format of librdkafka 2.12.
    use super::*;

    #[test]
    fn the_new_identity_is_read() {
        let line = "[thrd:main]: Topic my Topic-1 changed id from AAAAAAAAAAAAAAAAAAAAAA to EjRWeJq83vABAgMEBQYH//";
        let mut id = TopicId([0x12, 0x34, 0x56, 0x78, 0x9a, 0xbc, 0xde, 0xf0, 1, 2, 3, 4, 5, 6, 7, 0xff]);
        assert_eq!(
            parse_id_change(&line.replace("my Topic-1", "payments")),
            None,
            "the id has more than sixteen bytes"
        );
        id.0[15] = 8;
        let line = line.replace("EjRWeJq83vABAgMEBQYH//", "EjRWeJq83vABAgMEBQYHCA").replace("my Topic-1", "payments");
        assert_eq!(parse_id_change(&line), Some(TopicIdChange { topic: "payments", is: id }));
        assert_eq!(parse_id_change("[thrd:main]: Topic payments [0] Leader 1 Epoch 0"), None);
    }

    #[test]
    fn zero_id_is_no_change() {
        assert_eq!(parse_id_change("Topic t changed id from EjRWeJq83vABAgMEBQYHCA to AAAAAAAAAAAAAAAAAAAAAA"), None);
    }

    #[test]
    fn user_debug_setting_is_preserved() {
        let mut config = ClientConfig::new();
        config.set("debug", "broker,topic");
        enable_metadata_logging(&mut config);
        assert_eq!(config.get("debug"), Some("broker,topic,metadata"));
    }
}
