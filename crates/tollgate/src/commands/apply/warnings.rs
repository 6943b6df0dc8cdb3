//! Finds routes that are valid, but let a client avoid its charge.

use tollgate_core::catalog::file::CatalogFile;
use tollgate_core::catalog::file::field::Field;
use tollgate_core::model::routes::Measure;

/// Describes each meter that a route reads from a header and does not reserve, with the path of its field.
pub(super) fn unreserved_headers(file: &CatalogFile) -> Vec<String> {
    let mut warnings = Vec::new();
    for (at, route) in file.routes.iter().flatten().enumerate() {
        let Some(Field::Table(measures)) = &route.measure else {
            continue;
        };
        for (meter, measure) in measures {
            let is_header = matches!(measure, Field::Text(text) if matches!(text.parse(), Ok(Measure::Header(_))));
            let reserved = match &route.reserve {
                Some(Field::Table(reserve)) => reserve.get(meter),
                _ => None,
            };
            if is_header && reserved.is_none_or(|units| *units == Field::Integer(0)) {
                warnings.push(format!(
                    "route[{at}].measure.{meter}: the route reserves no {meter}, so a request costs none if \
                     the header never arrives, as when its client hangs up early. Add {meter} to `reserve`, \
                     with the most that a request can use"
                ));
            }
        }
    }
    warnings
}
