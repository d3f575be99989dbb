//! A client of `modules/booking` and `modules/ledger` that learns the outcome of each command.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use balsa_client::{Call, Client, Error, Read};
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage};
use serde_json::{Value, json};

use crate::harness::until;

const DEPOSIT: i64 = 500;
const CUSTOMERS: [&str; 2] = ["ann", "bob"];

pub(super) struct Hall {
    client: Client,
    protos: DescriptorPool,
    /// How many seats were tried, and how many were held.
    tried: Cell<usize>,
    held: Cell<i64>,
    /// The card and the key of each `Pay` that has succeeded. No card is used twice.
    pub(super) paid: RefCell<BTreeMap<String, String>>,
}

impl Hall {
    /// Opens the accounts.
    pub(super) async fn open(client: Client) -> Self {
        let dir = |name| format!("{}/../modules/{name}/proto", env!("CARGO_MANIFEST_DIR"));
        let mut protos = protox::Compiler::new(["booking", "ledger"].map(dir)).unwrap();
        let protos =
            protos.open_files(["booking.proto", "ledger.proto"]).unwrap().descriptor_pool();
        let hall =
            Self { client, protos, tried: 0.into(), held: 0.into(), paid: RefCell::default() };
        let rich = CUSTOMERS.map(|name| (format!("customers/{name}"), -1_000_000));
        let others = [("box-office".into(), 0), ("customers/poor".into(), 0)];
        for (name, least) in [rich, others].concat() {
            let account = json!({"name": name, "unit": "cent", "limits": {"least": least}});
            hall.call("OpenAccount", account).await.unwrap();
        }
        hall
    }

    /// Holds the next seat and pays for it, with commands that fail in between.
    pub(super) async fn buy(&self, card: &str) {
        let (seat, customer) = self.hold().await;
        let card = format!("{card}-{seat}");
        let pay = |card: &str| json!({"seat": seat, "customer": customer, "card": card});
        // The hold can expire during an election.
        if let Some(seat) = self.call("Pay", pay(&card)).await {
            self.paid.borrow_mut().insert(card, seat["charge"].as_str().unwrap().into());
        }
        assert_eq!(self.call("Pay", pay("good-again")).await, None);
    }

    /// Holds the next seat. Returns its number and its customer.
    pub(super) async fn hold(&self) -> (usize, &'static str) {
        self.tried.update(|seats| seats + 1);
        let (seat, customer) = (self.tried.get(), CUSTOMERS[self.tried.get() % CUSTOMERS.len()]);
        let hold = |customer| self.call("Hold", json!({"seat": seat, "customer": customer}));
        assert_eq!(hold("poor").await, None, "the ledger refuses the deposit");
        hold(customer).await.expect("the seat is free");
        self.held.update(|seats| seats + 1);
        (seat, customer)
    }

    pub(super) async fn taken(&self) -> Vec<Value> {
        let map = self.call("GetSeats", json!({})).await.unwrap();
        map["taken"].as_array().cloned().unwrap_or_default()
    }

    /// The seats that are taken, once all of them are sold.
    pub(super) async fn sold(&self) -> Vec<Value> {
        until("each seat is sold or free", async || {
            let taken = self.taken().await;
            taken.iter().all(|seat| seat["state"] == "SOLD").then_some(taken)
        })
        .await
    }

    /// Each hold has taken one deposit, and each seat that is free again has refunded one.
    pub(super) async fn assert_deposits(&self, sold: &[Value]) {
        let account = async |name: &str, field: &str| -> i64 {
            let found = self.call("GetBalance", json!({"name": name})).await.unwrap();
            found["account"][field].as_str().map_or(0, |number| number.parse().unwrap())
        };
        for name in CUSTOMERS {
            let seats = sold.iter().filter(|seat| seat["customer"] == name).count() as i64;
            assert_eq!(account(&format!("customers/{name}"), "balance").await, -DEPOSIT * seats);
        }
        let (held, sold) = (self.held.get(), sold.len() as i64);
        assert_eq!(account("box-office", "balance").await, DEPOSIT * sold);
        assert_eq!(account("box-office", "postings").await, held + (held - sold));
    }

    /// Repeats a call with one key until a module answers. `None`: with an error.
    async fn call(&self, name: &str, request: Value) -> Option<Value> {
        let mut services = self.protos.services();
        let method = services.find_map(|it| it.methods().find(|it| it.name() == name)).unwrap();
        let path = format!("/{}/{name}", method.parent_service().full_name());
        let request = DynamicMessage::deserialize(method.input(), request).unwrap().encode_to_vec();
        let call = match name.starts_with("Get") {
            true => Call::query(&path, request, Read::Linearizable),
            false => Call::command(&path, request),
        };
        let reply =
            until(&format!("{name} is answered"), async || match self.client.call(&call).await {
                Ok(reply) => Some(Some(reply.message)),
                Err(Error::Rejected(rejection)) if rejection.reason.is_none() => Some(None),
                Err(Error::Unavailable { .. } | Error::OutcomeUnknown { .. }) => None,
                Err(error) => panic!("{name}: {error}"),
            })
            .await?;
        Some(json!(DynamicMessage::decode(method.output(), reply).unwrap()))
    }
}
