-- The rows and checks of modules/ledger, for transfers between two accounts. In PostgreSQL's
-- favour, accounts have numbers instead of names, ids may have gaps, there are no foreign keys,
-- and idempotency keys are never deleted.

create table accounts (
    id int primary key,
    unit text not null default 'cent',
    balance bigint not null default 0,
    lowest bigint not null default -1000000000,
    highest bigint not null default 1000000000,
    postings bigint not null default 0,
    opened timestamptz not null default now()
) with (fillfactor = 70);  -- Updates stay in their page, and leave the index alone.

create table transfers (
    id bigint generated always as identity (cache 100) primary key,
    made timestamptz, payer int, payee int, amount bigint
);

create table entries (
    account int, number bigint, transfer bigint, made timestamptz, amount bigint, balance bigint,
    primary key (account, number)
);

-- A key is like a UUIDv7, which pgbench cannot make: a growing and a random half.
create table replies (
    key_high bigint, key_low bigint, transfer bigint, one accounts, other accounts,
    primary key (key_high, key_low)
);

create function transfer(high bigint, low bigint, source int, target int, cents bigint)
returns replies language plpgsql as $$
declare
    reply replies;
    new_id bigint;
    a accounts;
    b accounts;
    to_a bigint := case when source < target then -cents else cents end;
begin
    -- Of two calls with the same key at the same time, the primary key undoes one.
    select * into reply from replies where key_high = high and key_low = low;
    if found then return reply; end if;
    if source = target or cents = 0 then raise 'not a transfer'; end if;
    insert into transfers (made, payer, payee, amount) values (now(), source, target, cents)
        returning id into new_id;

    -- Locks are taken as late as possible, and in the order of the ids, against deadlocks.
    update accounts set balance = balance + to_a, postings = postings + 1
        where id = least(source, target) returning * into strict a;
    update accounts set balance = balance - to_a, postings = postings + 1
        where id = greatest(source, target) returning * into strict b;
    if a.unit <> b.unit then raise 'the units differ'; end if;
    if a.balance not between a.lowest and a.highest or b.balance not between b.lowest and b.highest
        then raise 'an account is at its limit'; end if;

    insert into entries values
        (a.id, a.postings, new_id, now(), to_a, a.balance),
        (b.id, b.postings, new_id, now(), -to_a, b.balance);
    insert into replies values (high, low, new_id, a, b) returning * into reply;
    return reply;
end $$;

insert into accounts (id) select generate_series(1, :accounts);
vacuum analyze accounts;
