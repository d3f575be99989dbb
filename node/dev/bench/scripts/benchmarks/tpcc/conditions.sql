-- Prints the number of each broken consistency condition (3.3.2), and nothing if all of them pass.
-- Condition 11 is left out, because it is true only until the first delivery.

-- These queries read whole tables, unlike the transactions for which the server is set up.
set enable_seqscan = on;
set enable_nestloop = off;
set work_mem = '256MB';

with
-- Each order with the sums of its lines. A line or a mark without an order gives a row too.
all_orders as (
    select * from orders
    full join (
        select warehouse_id, district_id, order_id,
            count(*) as lines, count(delivered_at) as delivered_lines,
            sum(amount) filter (where delivered_at is not null) as delivered_amount
        from order_lines group by 1, 2, 3
    ) as sums using (warehouse_id, district_id, order_id)
    full join (select *, order_id as waiting_id from new_orders) as marks
        using (warehouse_id, district_id, order_id)
),
all_districts as (
    select * from districts
    full join (
        select warehouse_id, district_id, max(order_id) as last_order,
            min(waiting_id) as first_waiting, max(waiting_id) as last_waiting,
            count(waiting_id) as waiting, sum(line_count) as promised_lines, sum(lines) as lines
        from all_orders group by 1, 2
    ) as sums using (warehouse_id, district_id)
    full join (
        select warehouse_id, district_id, sum(amount) as paid from history group by 1, 2
    ) as payments using (warehouse_id, district_id)
),
all_warehouses as (
    select * from warehouses
    full join (
        select warehouse_id, sum(ytd) as districts_ytd, sum(paid) as paid
        from all_districts group by 1
    ) as sums using (warehouse_id)
),
all_customers as (
    select balance, ytd_payment, coalesce(delivered, 0) as delivered, coalesce(paid, 0) as paid
    from customers
    full join (
        select warehouse_id, district_id, customer_id, sum(delivered_amount) as delivered
        from all_orders group by 1, 2, 3
    ) as deliveries using (warehouse_id, district_id, customer_id)
    full join (
        select customer_warehouse_id as warehouse_id, customer_district_id as district_id,
            customer_id, sum(amount) as paid
        from history group by 1, 2, 3
    ) as payments using (warehouse_id, district_id, customer_id)
),
-- A missing row makes a comparison null, which counts as broken.
checks (condition, passes) as (
    select 1, ytd = districts_ytd from all_warehouses
    union all
    select 2, last_order = next_order_id - 1 and (waiting = 0 or last_waiting = last_order)
    from all_districts
    union all
    select 3, waiting = 0 or waiting = last_waiting - first_waiting + 1 from all_districts
    union all
    select 4, promised_lines = lines from all_districts
    union all
    select 5, (carrier_id is null) = (waiting_id is not null) from all_orders
    union all
    select 6, line_count = lines from all_orders
    union all
    select 7, delivered_lines = case when carrier_id is null then 0 else lines end from all_orders
    union all
    select 8, ytd = paid from all_warehouses
    union all
    select 9, ytd = paid from all_districts
    union all
    select 10, balance = delivered - paid from all_customers
    union all
    select 12, balance + ytd_payment = delivered from all_customers
)
select distinct condition from checks where passes is not true order by condition;
