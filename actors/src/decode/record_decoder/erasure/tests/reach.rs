//! Before images, copies of erased events, and lookups that are newer than an erasure.

use super::*;

fn log_under(definitions: String, source: &str, records: impl IntoIterator<Item = TableRecord>) -> TestLog {
    let plan = Arc::new(compile(&definitions, "test", None, ControlIndex(0)).unwrap());
    TestLog { definitions, plan, ..TestLog::new(source, records) }
}

fn change(before: &str, after: &str) -> TableRecord {
    let ts = second(0).to_string();
    record(&json!({ "before": payment(before, 0), "after": payment(after, 0), "shop": "m", "ts": ts }))
}

fn changes(source: &str, records: impl IntoIterator<Item = TableRecord>) -> TestLog {
    log_under(SHOP.replace("user_id: payer", "user_id: after.payer"), source, records)
}

#[test]
fn only_earlier_images_of_the_key_are_blanked() {
    let mut log = changes("payments", [change("ann", "bob"), change("eve", "bob")]);
    log.erase("ann");
    assert!(!log.rewritten().mentions("ann"));
    log.records.push(change("ann", "bob"));
    assert_eq!(log.rewritten().records[1..], log.records[1..]);
    assert_eq!(log.skipped(), [false; 3]);

    // A later field sees no erased image, whether or not the rewrite has happened.
    log.redefine("shop: shop, recipient", "shop: before.shop, recipient");
    assert_eq!(log.skipped(), [false; 3]);
    assert_eq!(Vec::from_iter(log.decode().iter().map(|record| record.rows.len())), [0, 1, 1]);
}

#[test]
fn image_of_a_replaced_version_is_blanked() {
    for owner in ["bob", "ann"] {
        let mut linked = change("bob", owner);
        linked.add_header(RecordHeaders::ROW_KEY, "1");
        let old = RecordVersion { load_time: None, record: change("ann", "bob") };
        linked.add_header(RecordHeaders::REPLACES, old.encode());
        let mut log = changes("orders", [linked]);
        log.erase("ann");
        assert_eq!(log.skipped(), [owner == "ann"]);
        assert!(!log.rewritten().mentions("ann") && log.rewritten().mentions("bob"));
    }
}

#[test]
fn image_stays_and_is_found_if_a_field_reads_it_or_the_level_is_too_low() {
    let mut read = changes("payments", [change("ann", "bob")]);
    let old = TestLog { level: FormatLevel::FOUR, ..read.clone() };
    read.redefine("recipient: recipient", "recipient: before.shop");
    for mut log in [read, old] {
        log.erase("ann");
        assert_eq!(log.rewritten().records, log.records);
        assert!(log.decoder().erasure_matcher().has_erased_image(&placed(0, &log.records[0])));
    }
}

/// Trace X13.
#[test]
fn later_event_is_a_copy_only_if_it_is_not_newer_than_the_erased_ones() {
    let with_ids = SHOP.replace("allowed_lateness: 1m", "allowed_lateness: 1m\n    event_id: id");
    for source in ["payments", "carts"] {
        let event = |user, at| match source {
            "carts" => record(&json!({ "items": [payment("eve", at), payment(user, at)] })),
            _ => record(&payment(user, at)),
        };
        for (definitions, level, newest, expected) in [
            (&*with_ids, FormatLevel::FIVE, 90, [true, false, false, false]),
            (&*with_ids, FormatLevel::FIVE, 110, [true, false, true, false]),
            (&*with_ids, FormatLevel::FOUR, 90, [false; 4]),
            (SHOP, FormatLevel::FIVE, 90, [false; 4]),
        ] {
            let mut log = TestLog { level, ..log_under(definitions.to_owned(), source, [event("ann", newest)]) };
            log.erase("ann");
            log.records.extend([event("ann", 90), event("bob", 90), event("ann", 91), event("ann", 100)]);
            assert_eq!(log.skipped()[1..], expected);
        }
    }
}

/// Trace X12.
#[test]
fn key_of_a_lookup_applies_only_to_the_erasures_at_which_it_existed() {
    for level in [FormatLevel::FOUR, FormatLevel::FIVE] {
        let mut payload = payment("bob", 0);
        payload["payee"] = "ann".into();
        let mut log = TestLog { level, ..TestLog::new("transfers", [record(&payload)]) };
        log.erase("ann");
        log.redefine("recipient: recipient", "recipient: payee");
        for next in ["eve", "ann"] {
            let mut training = compile(&log.definitions, "test", None, ControlIndex(0)).unwrap();
            training.adopt_erasures(&log.plan);
            assert_eq!(log.skipped(), [level == FormatLevel::FOUR]);
            assert_eq!(TestLog { plan: Arc::new(training), ..log.clone() }.skipped(), log.skipped());
            log.erase(next);
        }
        assert_eq!(log.skipped(), [true]);
    }
}
