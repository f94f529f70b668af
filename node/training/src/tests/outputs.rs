//! Tests the output formats, and the output paths that are refused.

use std::fs::{self, File};

use arrow_array::cast::AsArray;
use arrow_array::types::{Decimal128Type, Int64Type};
use arrow_schema::DataType;
use featuregrid_actors::training::TrainingMode::AsKnown;
use parquet::arrow::arrow_reader::ParquetRecordBatchReader;

use super::rig::{TrainingRig, assert_refused, row};
use crate::output;

#[test]
fn csv_keeps_the_row_order_and_has_a_status_after_each_value() {
    let rig = TrainingRig::new(AsKnown);
    let set = rig.train(&[row("u9", "12:02:00"), row("u1", "12:01:00")]);

    let expected = "as_of,user_id,spend,spend__status,orders,orders__status,flags
2026-01-01T12:02:00Z,u9,,NOT_FOUND,,NOT_FOUND,
2026-01-01T12:01:00Z,u1,25,PRESENT,2,PRESENT,
";
    assert_eq!(rig.output(&set, "out.csv"), expected);
    assert_eq!(rig.output(&set, "out.tsv"), expected.replace(',', "\t"));
}

#[test]
fn options_prefix_all_names_and_omit_statuses_and_flags() {
    let rig = TrainingRig::new(AsKnown);
    let mut spine = rig.spine(&[row("u1", "12:01:00")]).unwrap();
    spine.added.has_full_names = true;
    spine.added.has_only_values = true;

    let text = rig.output(&rig.build(spine).unwrap(), "out.csv");
    assert_eq!(text, "as_of,user_id,users__spend,users__orders\n2026-01-01T12:01:00Z,u1,25,2\n");
}

#[test]
fn parquet_has_integer_counts_and_decimals_of_38_digits() {
    let rig = TrainingRig::new(AsKnown);
    let path = rig.path("out.parquet");
    output::write(&rig.train(&[row("u1", "12:01:00"), row("u9", "12:01:00")]), &path).unwrap();

    let batch = ParquetRecordBatchReader::try_new(File::open(path).unwrap(), 10).unwrap().next().unwrap().unwrap();
    assert_eq!(batch["spend"].data_type(), &DataType::Decimal128(38, 2));
    assert_eq!(Vec::from_iter(batch["spend"].as_primitive::<Decimal128Type>()), [Some(2500), None]);
    assert_eq!(Vec::from_iter(batch["orders"].as_primitive::<Int64Type>()), [Some(2), None]);
}

#[test]
fn an_unknown_ending_is_refused_and_the_earlier_file_stays() {
    let rig = TrainingRig::new(AsKnown);
    let path = rig.write("out.xlsx", "earlier");

    assert_refused(output::write(&rig.train(&[row("u1", "12:01:00")]), &path), "`.xlsx`");
    assert_eq!(fs::read_to_string(path).unwrap(), "earlier");
}

#[test]
fn an_input_is_refused_as_the_output_under_any_name() {
    let rig = TrainingRig::new(AsKnown);
    let input = rig.path("events.jsonl");
    fs::hard_link(&input, rig.path("link.jsonl")).unwrap();
    fs::copy(&input, rig.path("copy.jsonl")).unwrap();
    let check = |name: &str| output::check_is_no_input(&rig.path(name), [input.as_path()].into_iter());

    assert_refused(check("events.jsonl"), "would replace the input");
    assert_refused(check("link.jsonl"), "would replace the input");
    check("copy.jsonl").unwrap();
}
