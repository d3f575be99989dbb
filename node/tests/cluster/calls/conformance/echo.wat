;; The methods of echo.proto. Even ones are `Pack`, and odd ones `Unpack`.
(module
  (import "balsa_v1" "input_read" (func $input_read (param i32 i32 i32)))
  (import "balsa_v1" "output" (func $output (param i32 i32)))
  (memory (export "memory") 8)
  (func (export "balsa_abi_1"))

  ;; The request is at 4. Before it come the tag of field 1, and the length in three bytes.
  (func $pack (param $len i32)
    (i32.store (i32.const 0) (i32.or
      (i32.or (i32.const 0x80800a)
        (i32.shl (i32.and (local.get $len) (i32.const 0x7f)) (i32.const 8)))
      (i32.or (i32.shl (i32.and (local.get $len) (i32.const 0x3f80)) (i32.const 9))
        (i32.shl (i32.and (local.get $len) (i32.const 0x1fc000)) (i32.const 10)))))
    (call $output (i32.const 0) (i32.add (local.get $len) (i32.const 4))))

  ;; Skips the tag and the length, unless the request is empty.
  (func $unpack (param $len i32) (local $at i32)
    (if (local.get $len) (then
      (local.set $at (i32.const 1))
      (loop $length
        (local.set $at (i32.add (local.get $at) (i32.const 1)))
        (br_if $length (i32.and (i32.load8_u offset=3 (local.get $at)) (i32.const 0x80))))))
    (call $output
      (i32.add (local.get $at) (i32.const 4)) (i32.sub (local.get $len) (local.get $at))))

  (func (export "balsa_call") (param $method i32) (param $len i32) (result i32)
    (call $input_read (i32.const 4) (i32.const 0) (local.get $len))
    (if (i32.and (local.get $method) (i32.const 1))
      (then (call $unpack (local.get $len)))
      (else (call $pack (local.get $len))))
    (i32.const 0)))
