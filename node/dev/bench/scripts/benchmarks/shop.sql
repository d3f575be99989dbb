-- The tables of sdk/typescript/examples/shop-postgres. Free space lets stocks change within a page.
create table stocks (article text primary key, count int not null check (count >= 0))
    with (fillfactor = 70);
create table orders (
    id bigserial primary key,
    customer text not null,
    note text not null,
    lines jsonb not null,
    total int not null
);
create index on orders (customer, id);
create table answers (key uuid primary key, value int not null);
