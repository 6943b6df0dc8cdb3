//! The part of an [`Allocation`] that serves the [`Line`] of a bucket of the plain rate limiter.

use super::{Allocation, EdgeShare, Line, LineResults};
use crate::base::ids::{Boot, Units};
use crate::base::time::Mono;
use crate::model::rate::parts_of;

impl Allocation {
    /// The line, which is created if there is none.
    pub(in crate::shares::divider) fn line(&mut self) -> &mut Line {
        self.line.get_or_insert_default()
    }

    /// The units that waiting calls get before anybody else.
    pub(super) fn claimed(&self) -> Units {
        self.line.as_ref().map_or(0, |line| line.claimed())
    }

    /// Serves the line if the issuer `gives`, and recalls the shares if anybody still waits.
    pub(super) fn serve_line(&mut self, now: Mono, gives: bool) -> Option<LineResults> {
        let line = self.line.as_mut()?;
        let is_whole = !self.rows.values().any(EdgeShare::holds);
        let results = gives.then(|| line.serve(now, &mut self.own, is_whole));
        if results.as_ref().is_some_and(|it| !it.ended.is_empty()) {
            self.served = self.served.saturating_add(1);
        }
        self.line.take_if(|line| line.is_empty());
        if self.line.is_some() && !is_whole {
            if !self.mode.is_undivided() {
                self.recalled_at = now;
            }
            self.divided_at = None;
            self.tick.hurry(now);
        }
        results
    }

    /// Estimates what the rate lacks to be full once the line is served, in fractions of a unit.
    pub(in crate::shares::divider) fn lacking(&mut self, now: Mono) -> u64 {
        let shares = self
            .rows
            .values_mut()
            .map(|row| parts_of(row.estimated_units(now)));
        let level = shares.fold(self.own.parts(now), u64::saturating_add);
        let lacking = parts_of(self.whole().cap).saturating_sub(level);
        lacking.saturating_add(parts_of(self.claimed()))
    }

    /// The edges that have used the rate lately.
    pub(in crate::shares::divider) fn edges(&self) -> impl Iterator<Item = Boot> {
        self.rows.keys().copied()
    }
}
