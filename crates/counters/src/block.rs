//! [`CellBlock`] and [`LimitBlock`]: layouts that keep one principal's cells in one or two cache
//! lines.
//!
//! The edge tracks which account each cell belongs to, and keeps a block alive while any of its
//! cells holds units. `shared.rs` has the references to single cells.

use crate::permit::PermitCell;
use crate::quota::QuotaCell;
use crate::rate::RateCell;
use crate::usage::UsageCell;

/// Quota cells in a [`CellBlock`].
pub const QUOTAS_PER_BLOCK: usize = 3;
/// Usage cells in a [`CellBlock`].
pub const USAGES_PER_BLOCK: usize = 2;
/// Rate cells in a [`LimitBlock`].
pub const RATES_PER_BLOCK: usize = 2;

/// Three quota cells and two usage cells in one cache line of 64 bytes, so that a check on its own
/// accounts has at most one cache miss.
///
/// It can stand alone behind an [`Arc`](std::sync::Arc) or be a field of a larger record. Its
/// alignment prevents false sharing with other data.
#[derive(Debug)]
#[repr(C, align(64))]
pub struct CellBlock {
    quotas: [QuotaCell; QUOTAS_PER_BLOCK],
    usages: [UsageCell; USAGES_PER_BLOCK],
}

/// Two rate cells and one cell of every other kind, for a principal that has more than quotas. They
/// fill two cache lines, and no cell crosses the boundary.
///
/// Behind an `Arc` it takes 192 bytes.
#[derive(Debug)]
#[repr(C, align(64))]
pub struct LimitBlock {
    first_rate: RateCell,
    quota: QuotaCell,
    second_rate: RateCell,
    permit: PermitCell,
    usage: UsageCell,
}

// loom's atomics carry its bookkeeping and are larger.
#[cfg(not(loom))]
const _: () = {
    assert!(size_of::<QuotaCell>() == 16);
    assert!(size_of::<UsageCell>() == 8);
    assert!(size_of::<RateCell>() == 48);
    assert!(size_of::<PermitCell>() == 8);
    assert!(size_of::<CellBlock>() == 64);
    assert!(align_of::<CellBlock>() == 64);
    assert!(size_of::<LimitBlock>() == 128);
    assert!(align_of::<LimitBlock>() == 64);
    assert!(std::mem::offset_of!(LimitBlock, second_rate) == 64);
};

impl CellBlock {
    /// A block of empty cells.
    #[must_use]
    pub fn new() -> Self {
        Self {
            quotas: std::array::from_fn(|_| QuotaCell::new()),
            usages: std::array::from_fn(|_| UsageCell::new()),
        }
    }

    /// Its quota cells.
    #[inline]
    #[must_use]
    pub fn quotas(&self) -> &[QuotaCell; QUOTAS_PER_BLOCK] {
        &self.quotas
    }

    /// Its usage cells.
    #[inline]
    #[must_use]
    pub fn usages(&self) -> &[UsageCell; USAGES_PER_BLOCK] {
        &self.usages
    }
}

impl LimitBlock {
    /// A block of empty cells.
    #[must_use]
    pub fn new() -> Self {
        Self {
            first_rate: RateCell::new(),
            quota: QuotaCell::new(),
            second_rate: RateCell::new(),
            permit: PermitCell::new(),
            usage: UsageCell::new(),
        }
    }

    /// Its rate cells, in the order of their addresses.
    #[inline]
    #[must_use]
    pub fn rates(&self) -> [&RateCell; RATES_PER_BLOCK] {
        [&self.first_rate, &self.second_rate]
    }

    /// Its quota cell.
    #[inline]
    #[must_use]
    pub fn quota(&self) -> &QuotaCell {
        &self.quota
    }

    /// Its permit cell.
    #[inline]
    #[must_use]
    pub fn permit(&self) -> &PermitCell {
        &self.permit
    }

    /// Its usage cell.
    #[inline]
    #[must_use]
    pub fn usage(&self) -> &UsageCell {
        &self.usage
    }
}

impl Default for CellBlock {
    fn default() -> Self {
        Self::new()
    }
}

impl Default for LimitBlock {
    fn default() -> Self {
        Self::new()
    }
}
