//! Floating-point instructions give the same bits on every processor.
//!
//! Processors differ in the sign and payload of a NaN, in the minimum of two zeros, and in
//! conversions that are out of range. `.ci/platforms` runs this on arm64 too.

use super::fixture::{Try, function, load, with_items};

const UNARY: &str = "abs neg sqrt ceil floor trunc nearest";
const BINARY: &str = "add sub mul div min max";

/// The hard cases of both widths and both signs, each repeated to 16 bytes.
fn operands() -> Vec<u8> {
    let numbers = [0.0, 0.5, 2.5, 1e-40, 1e-310, 3e9, 1e19, f64::MAX, f64::INFINITY];
    // With a signalling and a quiet NaN.
    let wide = numbers.map(f64::to_bits).into_iter().chain([0x7ff1 << 48, 0x7ffa << 48]);
    let narrow = numbers.map(|number| (number as f32).to_bits());
    let narrow = narrow.into_iter().chain([0x7f81 << 16, 0x7fc2 << 16]);
    let wide = wide.flat_map(|bits| [bits, bits | 1 << 63]);
    let narrow = narrow.flat_map(|bits| [bits, bits | 1 << 31]);
    let wide = wide.flat_map(|bits| bits.to_le_bytes().repeat(2));
    wide.chain(narrow.flat_map(|bits| bits.to_le_bytes().repeat(4))).collect()
}

/// Code that hashes the result of each instruction `shape.name`, for `arity` operands of a type.
fn each(shape: &str, names: &str, operand: &str, arity: usize) -> String {
    let result = if shape.contains('x') { "v128" } else { shape };
    let loads = ["$a", "$b"].map(|at| format!("({operand}.load offset=1024 (local.get {at}))"));
    let loads = loads[..arity].concat();
    let one =
        |name| format!("({result}.store (i32.const 64) ({shape}.{name} {loads})) (call $mix)");
    names.split(' ').map(one).collect()
}

/// The hash after `code` has run for all pairs of operands.
fn hash(code: &[String]) -> String {
    let (operands, code) = (operands(), code.concat());
    let data: String = operands.iter().map(|byte| format!("\\{byte:02x}")).collect();
    let [next_a, next_b] = ["$a", "$b"].map(|at| {
        let next = format!("(i32.add (local.get {at}) (i32.const 16))");
        format!("(br_if 0 (local.tee {at} (i32.rem_u {next} (i32.const {}))))", operands.len())
    });
    let mix = [64, 72].map(|at| {
        format!(
            "(global.set $hash (i64.rotl (i64.mul (i64.const 0x9e3779b97f4a7c15)
               (i64.add (global.get $hash) (i64.load (i32.const {at})))) (i64.const 29)))"
        )
    });
    let body = function(&format!(
        "(local $a i32) (local $b i32) (loop {code} {next_a} {next_b})
         (call $reply (global.get $hash))"
    ));
    let module = load(&with_items(&format!(
        r#"(data (i32.const 1024) "{data}") (global $hash (mut i64) (i64.const 1))
           (func $mix {}) {body}"#,
        mix.concat()
    )));
    let call = Try { fuel: 10_000_000, ..Try::default() };
    format!("{:016x}", call.run(&module).unwrap().number())
}

#[test]
fn scalar_instructions_give_known_bits() {
    let mut code = vec![each("f32", "demote_f64", "f64", 1), each("f64", "promote_f32", "f32", 1)];
    for float in ["f32", "f64"] {
        code.push(each(float, UNARY, float, 1));
        code.push(each(float, &format!("{BINARY} copysign"), float, 2));
        for int in ["i32", "i64"] {
            code.push(each(int, &format!("trunc_sat_{float}_s trunc_sat_{float}_u"), float, 1));
            code.push(each(float, &format!("convert_{int}_s convert_{int}_u"), int, 1));
        }
    }
    assert_eq!(hash(&code), "443ddc38efa73889");
}

#[test]
fn vector_instructions_give_known_bits() {
    let mut code = vec![
        each("f32x4", "demote_f64x2_zero convert_i32x4_s convert_i32x4_u", "v128", 1),
        each("f64x2", "promote_low_f32x4 convert_low_i32x4_s convert_low_i32x4_u", "v128", 1),
        each("i32x4", "trunc_sat_f32x4_s trunc_sat_f32x4_u", "v128", 1),
        each("i32x4", "trunc_sat_f64x2_s_zero trunc_sat_f64x2_u_zero", "v128", 1),
    ];
    for shape in ["f32x4", "f64x2"] {
        code.push(each(shape, UNARY, "v128", 1));
        code.push(each(shape, &format!("{BINARY} pmin pmax eq ne lt le"), "v128", 2));
    }
    assert_eq!(hash(&code), "0b8605cd8ecf8aa5");
}
