//! Tests over the bundled time zones.

use super::*;
use crate::plan::ZoneName;

#[test]
fn step_follows_from_zone_offsets() {
    let steps = [
        ("UTC", 86_400),
        ("Africa/Abidjan", 86_400),
        ("Europe/Berlin", 3_600),
        ("Asia/Tokyo", 3_600),
        ("Asia/Kolkata", 1_800),
        ("Australia/Lord_Howe", 1_800),
        ("Asia/Kathmandu", 900),
        // It was 44 minutes and 30 seconds behind UTC until 1972.
        ("Africa/Monrovia", 900),
    ];
    for (name, seconds) in steps {
        assert_eq!(step(&find(name).unwrap()), Span::seconds(seconds), "{name}");
    }
}

#[test]
fn every_zone_is_found_by_a_name_that_fits() {
    let names = names();
    assert!(names.len() > 500, "{}", names.len());
    for name in &names {
        assert!(ZoneName::new(name).is_some(), "{name}");
        let found = find(name).map(|zone| zone.iana_name().map(str::to_owned));
        assert!(found.is_some_and(|found| found.as_deref() == Some(name)), "{name}");
    }
}

/// Each step is a multiple of the next, so coarser tiles are merges of whole finer ones.
#[test]
fn steps_divide_each_other() {
    assert!(STEPS.windows(2).all(|pair| pair[0] % pair[1] == 0));
}

#[test]
fn unknown_names_are_not_found() {
    assert!(find("europe/berlin").is_some(), "capitals do not matter");
    assert!(find("Mars").is_none() && find("").is_none() && find("Etc/Unknown").is_none());
}
