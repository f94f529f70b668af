//! Angles, distances and products of vectors. The order of the operations is part of their definitions.

use std::f64::consts::PI;

use featuregrid_protocol::expression::ExpressionFunction;

use super::number::finite;

const EARTH_DIAMETER_KM: f64 = 2.0 * 6371.0088;
const DEGREE: f64 = PI / 180.0;

pub(super) fn apply(function: &ExpressionFunction, numbers: &[f64]) -> Option<f64> {
    Some(match (function, numbers) {
        (ExpressionFunction::Sine, [angle]) => libm::sin(*angle),
        (ExpressionFunction::Cosine, [angle]) => libm::cos(*angle),
        (ExpressionFunction::Tangent, [angle]) => libm::tan(*angle),
        (ExpressionFunction::ArcSine, [sine]) => libm::asin(*sine),
        (ExpressionFunction::ArcCosine, [cosine]) => libm::acos(*cosine),
        (ExpressionFunction::ArcTangent2, [y, x]) => libm::atan2(*y, *x),
        (ExpressionFunction::Radians, [degrees]) => degrees * DEGREE,
        (ExpressionFunction::DistanceKm, [north @ -90.0..=90.0, east, to_north @ -90.0..=90.0, to_east]) => {
            let narrowing = libm::cos(north * DEGREE) * libm::cos(to_north * DEGREE);
            let central = haversine(to_north - north) + narrowing * haversine(to_east - east);
            EARTH_DIAMETER_KM * libm::asin(central.clamp(0.0, 1.0).sqrt())
        }
        _ => return None,
    })
}

fn haversine(degrees: f64) -> f64 {
    let sine = libm::sin(degrees * DEGREE / 2.0);
    sine * sine
}

pub(super) fn dot(left: &[f64], right: &[f64]) -> Option<f64> {
    finite(left.iter().zip(right).map(|(x, y)| x * y).sum())
}

pub(super) fn cosine(left: &[f64], right: &[f64]) -> Option<f64> {
    let lengths = finite(dot(left, left)? * dot(right, right)?)?.sqrt();
    finite(dot(left, right)? / lengths).map(|cosine| cosine.clamp(-1.0, 1.0))
}
