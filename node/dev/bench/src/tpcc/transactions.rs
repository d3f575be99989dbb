//! The five transactions, and how a client chooses them and their inputs (2.4.1 to 2.8.1).

use super::random::{NAMES_IN_CALLS, Random};
use super::{DISTRICTS, Size};

/// The methods of the module, in the order of [`Transaction::kind`].
pub(super) const KINDS: [&str; 5] =
    ["NewOrder", "Payment", "OrderStatus", "Delivery", "StockLevel"];

/// A transaction of a client's home warehouse.
#[derive(Debug)]
pub(super) enum Transaction {
    /// If `rolls_back`, the last line has an item that does not exist.
    NewOrder {
        district: u32,
        customer: u32,
        lines: Vec<Line>,
        rolls_back: bool,
    },
    Payment {
        district: u32,
        customer: Customer,
        cents: u32,
    },
    OrderStatus {
        customer: Customer,
    },
    Delivery {
        carrier: u32,
    },
    StockLevel {
        district: u32,
        threshold: u32,
    },
}

impl Transaction {
    /// Its position in [`KINDS`].
    pub(super) fn kind(&self) -> usize {
        match self {
            Self::NewOrder { .. } => 0,
            Self::Payment { .. } => 1,
            Self::OrderStatus { .. } => 2,
            Self::Delivery { .. } => 3,
            Self::StockLevel { .. } => 4,
        }
    }

    pub(super) fn rolls_back(&self) -> bool {
        matches!(self, Self::NewOrder { rolls_back: true, .. })
    }

    pub(super) fn stores_an_order(&self) -> bool {
        matches!(self, Self::NewOrder { rolls_back: false, .. })
    }
}

#[derive(Debug)]
pub(super) struct Line {
    pub(super) item: u32,
    pub(super) supplier: u32,
    pub(super) quantity: u32,
}

#[derive(Debug)]
pub(super) struct Customer {
    pub(super) warehouse: u32,
    pub(super) district: u32,
    pub(super) by: By,
}

#[derive(Debug)]
pub(super) enum By {
    Id(u32),
    LastName(String),
}

/// Draws the transactions of one client, which the specification calls a terminal.
pub(super) struct Terminal {
    pub(super) warehouse: u32,
    /// Only Stock-Level keeps to one district.
    district: u32,
    size: Size,
    random: Random,
}

impl Terminal {
    /// Terminals are numbered from 0, and are spread evenly over the warehouses.
    pub(super) fn new(number: u32, size: Size, seed: u64) -> Self {
        let warehouse = 1 + number % size.warehouses;
        let district = 1 + number / size.warehouses % DISTRICTS;
        Self { warehouse, district, size, random: Random::new(seed) }
    }

    /// The next transaction of the mix (5.2.3).
    pub(super) fn draw(&mut self) -> Transaction {
        match self.random.within(1..=100) {
            1..=45 => self.new_order(),
            46..=88 => self.payment(),
            89..=92 => self.order_status(),
            93..=96 => Transaction::Delivery { carrier: self.random.within(1..=10) },
            _ => {
                let threshold = self.random.within(10..=20);
                Transaction::StockLevel { district: self.district, threshold }
            }
        }
    }

    fn new_order(&mut self) -> Transaction {
        let Self { warehouse, size, ref mut random, .. } = *self;
        let (count, rolls_back) = (random.within(5..=15), random.percent(1));
        let line = |number| Line {
            item: if rolls_back && number == count { size.items() + 1 } else { random.item(size) },
            supplier: random.warehouse(size, warehouse, 1),
            quantity: random.within(1..=10),
        };
        let lines = (1..=count).map(line).collect();
        let (district, customer) = (random.within(1..=DISTRICTS), random.customer(size));
        Transaction::NewOrder { district, customer, lines, rolls_back }
    }

    fn payment(&mut self) -> Transaction {
        let district = self.random.within(1..=DISTRICTS);
        let warehouse = self.random.warehouse(self.size, self.warehouse, 15);
        let customer_district =
            if warehouse == self.warehouse { district } else { self.random.within(1..=DISTRICTS) };
        let customer = self.customer(warehouse, customer_district);
        Transaction::Payment { district, customer, cents: self.random.within(100..=500_000) }
    }

    pub(super) fn order_status(&mut self) -> Transaction {
        let district = self.random.within(1..=DISTRICTS);
        Transaction::OrderStatus { customer: self.customer(self.warehouse, district) }
    }

    fn customer(&mut self, warehouse: u32, district: u32) -> Customer {
        let by = match self.random.percent(60) {
            true => By::LastName(self.random.last_name(self.size, NAMES_IN_CALLS)),
            false => By::Id(self.random.customer(self.size)),
        };
        Customer { warehouse, district, by }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rounded percentage of `things` that match.
    fn percent<T>(things: &[T], matches: impl Fn(&T) -> bool) -> usize {
        let count = things.iter().filter(|thing| matches(thing)).count();
        (count * 100 + things.len() / 2) / things.len()
    }

    #[test]
    fn the_mix_has_the_shares_of_the_specification() {
        let size = Size { warehouses: 3, shrink: 1 };
        let mut terminal = Terminal::new(1, size, 7);
        let all: Vec<_> = (0..300_000).map(|_| terminal.draw()).collect();
        let kinds = [0, 1, 2, 3, 4].map(|kind| percent(&all, |it| it.kind() == kind));
        assert_eq!(kinds, [45, 43, 4, 4, 4]);

        let (mut rollbacks, mut suppliers, mut payers) = (Vec::new(), Vec::new(), Vec::new());
        for transaction in &all {
            match transaction {
                Transaction::NewOrder { lines, rolls_back, .. } => {
                    let unknown = lines.iter().position(|line| line.item > size.items());
                    assert_eq!(unknown, rolls_back.then_some(lines.len() - 1));
                    rollbacks.push(*rolls_back);
                    suppliers.extend(lines.iter().map(|line| line.supplier));
                }
                Transaction::Payment { customer, .. } => payers.push(customer),
                _ => {}
            }
        }
        assert_eq!(percent(&rollbacks, |rolls_back| *rolls_back), 1);
        assert_eq!(percent(&suppliers, |supplier| *supplier != 2), 1);
        assert_eq!(percent(&payers, |payer| matches!(payer.warehouse, 1 | 3)), 15);
        assert_eq!(percent(&payers, |payer| payer.warehouse == 2), 85);
        assert_eq!(percent(&payers, |payer| matches!(payer.by, By::LastName(_))), 60);
    }
}
