//! The first rows of the nine tables (4.3.3.1), in the order of their keys.
//!
//! Money is in cents, and taxes and discounts are in basis points. An empty cell has no value.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::Path;

use super::random::{NAMES_IN_ROWS, Random, last_name};
use super::{DISTRICTS, Size};

/// The time in all rows. A fixed one gives the same files in each run.
const TIME: &str = "2027-01-01T00:00:00Z";
/// What each customer has paid so far.
const FIRST_PAYMENT: u32 = 1000;
const CREDIT_LIMIT: u32 = 5_000_000;
const ADDRESS: &str = "street_1,street_2,city,state,zip";

/// Writes a file for each table, and returns the number of all rows.
pub(super) fn write(directory: &Path, size: Size) -> io::Result<u64> {
    fs::create_dir_all(directory)?;
    let mut tables = Tables { directory, size, random: Random::new(0), rows: 0 };
    tables.items()?;
    tables.warehouses()?;
    tables.districts()?;
    tables.stock()?;
    tables.customers()?;
    tables.history()?;
    tables.orders()?;
    Ok(tables.rows)
}

struct Csv {
    file: BufWriter<File>,
    rows: u64,
}

impl Csv {
    /// No cell needs quotes. One argument can also have several cells, with commas between them.
    fn row(&mut self, cells: &[&dyn Display]) -> io::Result<()> {
        for (at, cell) in cells.iter().enumerate() {
            write!(self.file, "{}{cell}", if at == 0 { "" } else { "," })?;
        }
        self.rows += 1;
        writeln!(self.file)
    }
}

struct Tables<'a> {
    directory: &'a Path,
    size: Size,
    random: Random,
    /// Of the files that are finished.
    rows: u64,
}

impl Tables<'_> {
    fn begin(&self, table: &str, header: &str) -> io::Result<Csv> {
        let mut file = BufWriter::new(File::create(self.directory.join(format!("{table}.csv")))?);
        writeln!(file, "{header}")?;
        Ok(Csv { file, rows: 0 })
    }

    fn finish(&mut self, mut csv: Csv) -> io::Result<()> {
        self.rows += csv.rows;
        csv.file.flush()
    }

    /// The warehouse and the number of each district.
    fn all_districts(&self) -> impl Iterator<Item = (u32, u32)> + use<> {
        let of = |warehouse| (1..=DISTRICTS).map(move |district| (warehouse, district));
        (1..=self.size.warehouses).flat_map(of)
    }

    /// The cells of [`ADDRESS`].
    fn address(&mut self) -> String {
        let lines = [10..=20, 10..=20, 10..=20, 2..=2].map(|lengths| self.random.text(lengths));
        format!("{},{}11111", lines.join(","), self.random.digits(4))
    }

    /// The column `data` of an item or its stock. A tenth of them mark a brand.
    fn brand_data(&mut self) -> String {
        const MARK: &str = "ORIGINAL";
        let mut data = self.random.text(26..=50);
        if self.random.percent(10) {
            let at = self.random.within(0..=(data.len() - MARK.len()) as u32) as usize;
            data.replace_range(at..at + MARK.len(), MARK);
        }
        data
    }

    fn items(&mut self) -> io::Result<()> {
        let mut csv = self.begin("items", "item_id,image_id,name,price,data")?;
        for item in 1..=self.size.items() {
            let (image, name) = (self.random.within(1..=10_000), self.random.text(14..=24));
            let price = self.random.within(100..=10_000);
            csv.row(&[&item, &image, &name, &price, &self.brand_data()])?;
        }
        self.finish(csv)
    }

    fn warehouses(&mut self) -> io::Result<()> {
        let mut csv = self.begin("warehouses", &format!("warehouse_id,name,{ADDRESS},tax,ytd"))?;
        let ytd = DISTRICTS * self.size.customers() * FIRST_PAYMENT;
        for warehouse in 1..=self.size.warehouses {
            let (name, tax) = (self.random.text(6..=10), self.random.within(0..=2000));
            csv.row(&[&warehouse, &name, &self.address(), &tax, &ytd])?;
        }
        self.finish(csv)
    }

    fn districts(&mut self) -> io::Result<()> {
        let header = format!("warehouse_id,district_id,name,{ADDRESS},tax,ytd,next_order_id");
        let mut csv = self.begin("districts", &header)?;
        let (ytd, next_order) = (self.size.customers() * FIRST_PAYMENT, self.size.customers() + 1);
        for (warehouse, district) in self.all_districts() {
            let (name, tax) = (self.random.text(6..=10), self.random.within(0..=2000));
            csv.row(&[&warehouse, &district, &name, &self.address(), &tax, &ytd, &next_order])?;
        }
        self.finish(csv)
    }

    fn stock(&mut self) -> io::Result<()> {
        let infos: Vec<_> = (1..=DISTRICTS).map(|district| format!("dist_{district:02}")).collect();
        let infos = infos.join(",");
        let header =
            format!("warehouse_id,item_id,quantity,{infos},ytd,order_count,remote_count,data");
        let mut csv = self.begin("stock", &header)?;
        for warehouse in 1..=self.size.warehouses {
            for item in 1..=self.size.items() {
                let quantity = self.random.within(10..=100);
                let infos: Vec<_> = (0..DISTRICTS).map(|_| self.random.text(24..=24)).collect();
                let data = self.brand_data();
                csv.row(&[&warehouse, &item, &quantity, &infos.join(","), &0, &0, &0, &data])?;
            }
        }
        self.finish(csv)
    }

    fn customers(&mut self) -> io::Result<()> {
        let header = format!(
            "warehouse_id,district_id,customer_id,first_name,middle_name,last_name,{ADDRESS},\
             phone,since,credit,credit_limit,discount,balance,ytd_payment,payment_count,\
             delivery_count,data"
        );
        let mut csv = self.begin("customers", &header)?;
        for (warehouse, district) in self.all_districts() {
            for customer in 1..=self.size.customers() {
                // The first customers have each name once, so that every search finds somebody.
                let last_name = match customer <= self.size.last_names() {
                    true => last_name(customer - 1),
                    false => self.random.last_name(self.size, NAMES_IN_ROWS),
                };
                let names = format!("{},OE,{last_name}", self.random.text(8..=16));
                let contact = format!("{},{}", self.address(), self.random.digits(16));
                let credit = if self.random.percent(10) { "BC" } else { "GC" };
                let terms = format!("{credit},{CREDIT_LIMIT},{}", self.random.within(0..=5000));
                let account = format!("-{FIRST_PAYMENT},{FIRST_PAYMENT},1,0");
                let key = format!("{warehouse},{district},{customer}");
                let data = self.random.text(300..=500);
                csv.row(&[&key, &names, &contact, &TIME, &terms, &account, &data])?;
            }
        }
        self.finish(csv)
    }

    fn history(&mut self) -> io::Result<()> {
        let header = "history_id,customer_id,customer_district_id,customer_warehouse_id,\
                      district_id,warehouse_id,paid_at,amount,data";
        let mut csv = self.begin("history", header)?;
        for (warehouse, district) in self.all_districts() {
            let place = format!("{district},{warehouse}");
            for customer in 1..=self.size.customers() {
                let (id, data) = (csv.rows + 1, self.random.text(12..=24));
                csv.row(&[&id, &customer, &place, &place, &TIME, &FIRST_PAYMENT, &data])?;
            }
        }
        self.finish(csv)
    }

    /// Each customer has one order. The last three tenths of the orders wait for their delivery.
    fn orders(&mut self) -> io::Result<()> {
        const KEY: &str = "warehouse_id,district_id,order_id";
        let header = format!("{KEY},customer_id,entered_at,carrier_id,line_count,all_local");
        let mut orders = self.begin("orders", &header)?;
        let mut new_orders = self.begin("new_orders", KEY)?;
        let header = format!(
            "{KEY},line_number,item_id,supply_warehouse_id,delivered_at,quantity,amount,dist_info"
        );
        let mut lines = self.begin("order_lines", &header)?;

        let (size, districts) = (self.size, self.all_districts());
        let random = &mut self.random;
        for (warehouse, district) in districts {
            for (order, customer) in (1..).zip(random.permutation(size.customers())) {
                let key = format!("{warehouse},{district},{order}");
                let waits = order > size.customers() * 7 / 10;
                let (carrier, delivered_at) = match waits {
                    true => (String::new(), ""),
                    false => (random.within(1..=10).to_string(), TIME),
                };
                let line_count = random.within(5..=15);
                orders.row(&[&key, &customer, &TIME, &carrier, &line_count, &true])?;
                if waits {
                    new_orders.row(&[&key])?;
                }
                for line in 1..=line_count {
                    let (item, info) = (random.within(1..=size.items()), random.text(24..=24));
                    let amount = if waits { random.within(1..=999_999) } else { 0 };
                    lines.row(&[
                        &key,
                        &line,
                        &item,
                        &warehouse,
                        &delivered_at,
                        &5,
                        &amount,
                        &info,
                    ])?;
                }
            }
        }
        [orders, new_orders, lines].into_iter().try_for_each(|csv| self.finish(csv))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_have_their_sizes_and_rows_fit_their_headers() {
        let directory = tempfile::tempdir().unwrap();
        let all = write(directory.path(), Size { warehouses: 2, shrink: 100 }).unwrap();
        let rows = |table: &str| {
            let text = fs::read_to_string(directory.path().join(format!("{table}.csv"))).unwrap();
            let widths: Vec<_> = text.lines().map(|line| line.split(',').count()).collect();
            assert!(widths.iter().all(|width| *width == widths[0]), "{table}");
            widths.len() as u64 - 1
        };
        let fixed = "warehouses districts items stock customers history orders new_orders";
        let fixed: Vec<_> = fixed.split(' ').map(rows).collect();
        assert_eq!(fixed, [2, 20, 1000, 2000, 600, 600, 600, 180]);
        let lines = rows("order_lines");
        assert!((5700..6300).contains(&lines), "{lines}");
        assert_eq!(all, fixed.iter().sum::<u64>() + lines);
    }
}
