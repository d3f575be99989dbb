-- The five transactions of node/dev/bench/tpcc, with the same results. Each is one function, so a
-- transaction takes one round trip.
--
-- They run in READ COMMITTED, which is cheaper than the serializability that Balsa gives. Row locks
-- are enough for the consistency conditions. Locks are taken in one order, so there is no deadlock
-- and no retry. The rows that most transactions want are locked last, and so for the shortest time.
--
-- Arguments begin with "the_", or are named for their role, so that none is named like a column.

-- An empty last name means that the id counts. Otherwise, this finds the middle namesake.
create function chosen_customer(the_warehouse int, the_district int, the_id int, the_name text)
returns int language plpgsql stable as $$
declare
    ids int[];
begin
    if the_name = '' then
        return the_id;
    end if;
    ids := array(
        select customer_id from customers
        where warehouse_id = the_warehouse and district_id = the_district and last_name = the_name
        order by first_name, customer_id
    );
    return ids[(cardinality(ids) + 1) / 2];
end $$;

create type ordered_line as (
    item_name text, stock_quantity int, brand_generic text, price bigint, amount bigint
);

create function new_order(
    the_warehouse int, the_district int, the_customer int,
    item_ids int[], suppliers int[], quantities int[],
    out the_order int, out entered timestamptz, out customer_name text, out customer_credit text,
    out customer_discount int, out warehouse_tax int, out district_tax int, out total bigint,
    out lines ordered_line[]
) language plpgsql as $$
declare
    wanted record;
    taken record;
    amounts bigint[];
    infos text[];
    net bigint := 0;
    unknown_item int;
begin
    for wanted in
        select * from unnest(item_ids, suppliers, quantities)
            with ordinality as line (item, supplier, count, number)
        order by item, supplier, number
    loop
        update stock set
            quantity = quantity - wanted.count
                + case when quantity >= wanted.count + 10 then 0 else 91 end,
            ytd = ytd + wanted.count,
            order_count = order_count + 1,
            remote_count = remote_count + (wanted.supplier <> the_warehouse)::int
        from items
        where items.item_id = wanted.item
            and stock.warehouse_id = wanted.supplier and stock.item_id = wanted.item
        returning
            name, quantity, price, price * wanted.count as amount,
            case when items.data like '%ORIGINAL%' and stock.data like '%ORIGINAL%'
                then 'B' else 'G' end as brand,
            case the_district
                when 1 then dist_01 when 2 then dist_02 when 3 then dist_03 when 4 then dist_04
                when 5 then dist_05 when 6 then dist_06 when 7 then dist_07 when 8 then dist_08
                when 9 then dist_09 else dist_10
            end as info
        into taken;
        if not found then
            -- The specification asks for the rest of the work before the rollback (2.4.2.3).
            unknown_item := wanted.item;
            continue;
        end if;
        lines[wanted.number] :=
            row(taken.name, taken.quantity, taken.brand, taken.price, taken.amount)::ordered_line;
        amounts[wanted.number] := taken.amount;
        infos[wanted.number] := taken.info;
        net := net + taken.amount;
    end loop;

    select last_name, credit, discount, tax
    into strict customer_name, customer_credit, customer_discount, warehouse_tax
    from customers join warehouses using (warehouse_id)
    where warehouse_id = the_warehouse and district_id = the_district
        and customer_id = the_customer;

    update districts set next_order_id = next_order_id + 1
    where warehouse_id = the_warehouse and district_id = the_district
    returning next_order_id - 1, tax into strict the_order, district_tax;

    entered := now();
    insert into orders values (
        the_warehouse, the_district, the_order, the_customer, entered, null,
        cardinality(item_ids), the_warehouse = all (suppliers)
    );
    insert into new_orders values (the_warehouse, the_district, the_order);
    insert into order_lines
    select the_warehouse, the_district, the_order, number, item, supplier, null, count, amount, info
    from unnest(item_ids, suppliers, quantities, amounts, infos)
        with ordinality as line (item, supplier, count, amount, info, number)
    where amount is not null;
    if unknown_item is not null then
        raise 'item % is not valid', unknown_item using errcode = 'TP404';
    end if;

    total := net * (10000 - customer_discount) * (10000 + warehouse_tax + district_tax);
    total := (total + 50000000) / 100000000;
end $$;

create function payment(
    the_warehouse int, the_district int, cents bigint,
    home_warehouse int, home_district int, inout the_customer int, the_name text,
    out paid timestamptz, out warehouse_address text[], out district_address text[],
    out names text[], out customer_address text[], out customer_phone text,
    out customer_since timestamptz, out customer_credit text, out customer_limit bigint,
    out customer_discount int, out new_balance bigint, out customer_data text
) language plpgsql as $$
declare
    warehouse_name text;
    district_name text;
begin
    the_customer := chosen_customer(home_warehouse, home_district, the_customer, the_name);
    update customers set
        balance = balance - cents,
        ytd_payment = ytd_payment + cents,
        payment_count = payment_count + 1,
        data = case credit when 'GC' then data else left(concat_ws(
            ' ', customer_id, district_id, warehouse_id, the_district, the_warehouse, cents, data
        ), 500) end
    where warehouse_id = home_warehouse and district_id = home_district
        and customer_id = the_customer
    returning
        array[first_name, middle_name, last_name], array[street_1, street_2, city, state, zip],
        phone, since, credit, credit_limit, discount, balance,
        case credit when 'GC' then '' else left(data, 200) end
    into strict
        names, customer_address,
        customer_phone, customer_since, customer_credit, customer_limit, customer_discount,
        new_balance, customer_data;

    update districts set ytd = ytd + cents
    where warehouse_id = the_warehouse and district_id = the_district
    returning name, array[street_1, street_2, city, state, zip]
    into strict district_name, district_address;

    update warehouses set ytd = ytd + cents
    where warehouse_id = the_warehouse
    returning name, array[street_1, street_2, city, state, zip]
    into strict warehouse_name, warehouse_address;

    paid := now();
    insert into history values (
        null, the_customer, home_district, home_warehouse, the_district, the_warehouse,
        paid, cents, warehouse_name || '    ' || district_name
    );
end $$;

create type status_line as (
    item_id int, supply_warehouse_id int, quantity int, amount bigint, delivered_at timestamptz
);

-- All statements of a stable function see the same snapshot.
create function order_status(
    the_warehouse int, the_district int, inout the_customer int, the_name text,
    out names text[], out customer_balance bigint,
    out the_order int, out entered timestamptz, out carrier int, out lines status_line[]
) language plpgsql stable as $$
begin
    the_customer := chosen_customer(the_warehouse, the_district, the_customer, the_name);
    select array[first_name, middle_name, last_name], balance into strict names, customer_balance
    from customers
    where warehouse_id = the_warehouse and district_id = the_district
        and customer_id = the_customer;

    select order_id, entered_at, carrier_id into strict the_order, entered, carrier
    from orders
    where warehouse_id = the_warehouse and district_id = the_district
        and customer_id = the_customer
    order by order_id desc limit 1;

    lines := array(
        select row(item_id, supply_warehouse_id, quantity, amount, delivered_at)::status_line
        from order_lines
        where warehouse_id = the_warehouse and district_id = the_district and order_id = the_order
        order by line_number
    );
end $$;

create function delivery(the_warehouse int, carrier int)
returns table (the_district int, the_order int) language plpgsql as $$
declare
    the_customer int;
    owed bigint;
begin
    for district in 1..10 loop
        the_district := district;
        -- If another delivery has the oldest order, this one waits, and then takes the next.
        delete from new_orders
        where warehouse_id = the_warehouse and district_id = the_district and order_id = (
            select order_id from new_orders
            where warehouse_id = the_warehouse and district_id = the_district
            order by order_id limit 1 for update
        )
        returning order_id into the_order;
        continue when not found;

        update orders set carrier_id = carrier
        where warehouse_id = the_warehouse and district_id = the_district and order_id = the_order
        returning customer_id into strict the_customer;

        with delivered as (
            update order_lines set delivered_at = now()
            where warehouse_id = the_warehouse and district_id = the_district
                and order_id = the_order
            returning amount
        )
        select sum(amount) into owed from delivered;

        update customers set balance = balance + owed, delivery_count = delivery_count + 1
        where warehouse_id = the_warehouse and district_id = the_district
            and customer_id = the_customer;
        return next;
    end loop;
end $$;

create function stock_level(the_warehouse int, the_district int, threshold int, out low_stock int)
language plpgsql stable as $$
declare
    next_id int;
    recent_items int[];
begin
    select next_order_id into strict next_id from districts
    where warehouse_id = the_warehouse and district_id = the_district;

    recent_items := array(
        select item_id from order_lines
        where warehouse_id = the_warehouse and district_id = the_district
            and order_id between next_id - 20 and next_id - 1
    );
    select count(*) into low_stock from stock
    where warehouse_id = the_warehouse and item_id = any (recent_items) and quantity < threshold;
end $$;
