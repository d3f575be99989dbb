-- The tables of node/dev/bench/tpcc/proto/tpcc.proto, filled from the files in psql's directory.
-- Like the module, they have no foreign keys, and store money in cents.
--
-- A low fillfactor leaves room for a row's next version in the same disk page. An update then
-- changes no index.
begin;

create table warehouses (
    warehouse_id int, name text, street_1 text, street_2 text, city text, state text, zip text,
    tax int, ytd bigint
) with (fillfactor = 10);

create table districts (
    warehouse_id int, district_id int, name text,
    street_1 text, street_2 text, city text, state text, zip text,
    tax int, ytd bigint, next_order_id int
) with (fillfactor = 10);

create table customers (
    warehouse_id int, district_id int, customer_id int,
    first_name text, middle_name text, last_name text,
    street_1 text, street_2 text, city text, state text, zip text, phone text,
    since timestamptz, credit text, credit_limit bigint, discount int,
    balance bigint, ytd_payment bigint, payment_count int, delivery_count int, data text
) with (fillfactor = 80);

-- Only the module needs a key for this table, so new rows leave history_id empty.
create table history (
    history_id bigint, customer_id int, customer_district_id int, customer_warehouse_id int,
    district_id int, warehouse_id int, paid_at timestamptz, amount bigint, data text
);

create table orders (
    warehouse_id int, district_id int, order_id int,
    customer_id int, entered_at timestamptz, carrier_id int, line_count int, all_local bool
) with (fillfactor = 90);

create table new_orders (warehouse_id int, district_id int, order_id int);

create table order_lines (
    warehouse_id int, district_id int, order_id int, line_number int,
    item_id int, supply_warehouse_id int, delivered_at timestamptz, quantity int, amount bigint,
    dist_info text
) with (fillfactor = 80);

create table items (item_id int, image_id int, name text, price bigint, data text);

create table stock (
    warehouse_id int, item_id int, quantity int,
    dist_01 text, dist_02 text, dist_03 text, dist_04 text, dist_05 text,
    dist_06 text, dist_07 text, dist_08 text, dist_09 text, dist_10 text,
    ytd int, order_count int, remote_count int, data text
) with (fillfactor = 85);

-- Frozen rows leave no work for a vacuum during the measurement.
\copy warehouses from 'warehouses.csv' with (format csv, header match, freeze)
\copy districts from 'districts.csv' with (format csv, header match, freeze)
\copy customers from 'customers.csv' with (format csv, header match, freeze)
\copy history from 'history.csv' with (format csv, header match, freeze)
\copy orders from 'orders.csv' with (format csv, header match, freeze)
\copy new_orders from 'new_orders.csv' with (format csv, header match, freeze)
\copy order_lines from 'order_lines.csv' with (format csv, header match, freeze)
\copy items from 'items.csv' with (format csv, header match, freeze)
\copy stock from 'stock.csv' with (format csv, header match, freeze)

alter table warehouses add primary key (warehouse_id);
alter table districts add primary key (warehouse_id, district_id);
alter table customers add primary key (warehouse_id, district_id, customer_id);
alter table orders add primary key (warehouse_id, district_id, order_id);
alter table new_orders add primary key (warehouse_id, district_id, order_id);
alter table order_lines add primary key (warehouse_id, district_id, order_id, line_number);
alter table items add primary key (item_id);
alter table stock add primary key (warehouse_id, item_id);
create index customers_by_name
    on customers (warehouse_id, district_id, last_name, first_name, customer_id);
create index orders_by_customer on orders (warehouse_id, district_id, customer_id, order_id);

create extension pg_prewarm;
commit;
