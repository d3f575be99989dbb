;; The module of shop.proto. shop.rs describes its tokens and its books.
;;
;; Keys: "s" has the number of seats that are taken; "m" exists after Mend.
;; Memory: the data below; 128 a line; 1024 the input.
(module
  (import "balsa_v1" "input_read" (func $input_read (param i32 i32 i32)))
  (import "balsa_v1" "output" (func $output (param i32 i32)))
  (import "balsa_v1" "get" (func $get (param i32 i32 i32 i32) (result i64)))
  (import "balsa_v1" "put" (func $put (param i32 i32 i32 i32)))
  (import "balsa_v1" "wait_range" (func $wait_range (param i32 i32 i32 i32)))
  (import "balsa_v1" "invoke" (func $invoke (param i32 i32 i32 i32 i32 i32) (result i64)))
  (import "balsa_v1" "send" (func $send (param i32 i32 i32 i32) (result i64)))
  (memory (export "memory") 1)
  (func (export "balsa_abi_1"))

  (data (i32.const 0) "smz")
  (data (i32.const 16) "/books.v1.Books/Append")
  (data (i32.const 48) "/books.v1.Books/Last")
  ;; Their request, with the book at 81 and the token at 90.
  (data (i32.const 80) "\09........\11........\1a\00")
  ;; Totals, with fields at 193, 202, 211 and 220.
  (data (i32.const 192) "\09\00\00\00\00\00\00\00\00\11........\19........\21........")
  ;; An Effect, with a letter for its seat at 252, the body at 284 and the tag at 290. Its last three
  ;; bytes name the handler.
  (data (i32.const 245) "\22\06\0a\01s\12\01.\42\01c")
  (data (i32.const 256) "\0a\08payments\12\04POST\1a\08/charges\2a\04....\3a\04....\32\01h")
  ;; A Charge, with the key at 322.
  (data (i32.const 320) "\0a\24")

  (func $is (param $token i64) (param $plan i64) (result i32)
    (i64.eq (i64.and (local.get $token) (i64.const 7)) (local.get $plan)))

  (func $call_books (param $path i32) (param $length i32) (param $book i64)
    (i64.store (i32.const 81) (local.get $book))
    (drop (call $invoke (local.get $path) (local.get $length)
      (i32.const 80) (i32.const 20) (i32.const 128) (i32.const 54))))

  (func $append (param $book i64) (param $token i64)
    (i64.store (i32.const 90) (local.get $token))
    (call $call_books (i32.const 16) (i32.const 22) (local.get $book)))

  (func $length (param $book i64) (result i64)
    (call $call_books (i32.const 48) (i32.const 20) (local.get $book))
    (i64.load (i32.const 138)))

  (func $load_seats
    (drop (call $get (i32.const 0) (i32.const 1) (i32.const 193) (i32.const 8))))

  (func $add_seats (param $more i64)
    (call $load_seats)
    (i64.store (i32.const 193) (i64.add (i64.load (i32.const 193)) (local.get $more)))
    (call $put (i32.const 0) (i32.const 1) (i32.const 193) (i32.const 8)))

  (func $ask (param $token i64)
    (i64.store32 (i32.const 284) (local.get $token))
    (i64.store32 (i32.const 290) (local.get $token))
    (i32.store8 (i32.const 252)
      (i32.add (i32.const 97) (i32.and (i32.load (i32.const 193)) (i32.const 15))))
    (drop (call $send (i32.const 245)
      (select (i32.const 49) (i32.const 52) (call $is (local.get $token) (i64.const {NO_HANDLER})))
      (i32.const 322) (i32.const 36)))
    (call $append (i64.const {SENT}) (local.get $token))
    (call $append (i64.const {KEYS})
      (i64.add (i64.load (i32.const 322)) (i64.shl (i64.load (i32.const 350)) (i64.const 4)))))

  ;; The result of a call that has done all its work.
  (func $end (param $token i64) (param $fails i64) (param $traps i64) (result i32)
    (if (call $is (local.get $token) (local.get $traps)) (then unreachable))
    (select (i32.const 9) (i32.const 0) (call $is (local.get $token) (local.get $fails))))

  ;; The tag is at 1067. A response begins at 1071, with its status at 1074 and its body at 1078.
  (func (export "balsa_answer") (param $length i32) (result i32)
    (local $token i64) (local $receipt i64) (local $is_paid i32)
    (call $input_read (i32.const 1024) (i32.const 0) (local.get $length))
    (local.set $token (i64.load32_u (i32.const 1067)))
    (if (i32.eq (i32.load8_u (i32.const 1071)) (i32.const 0x22))
      (then
        (local.set $is_paid (i32.eq (i32.load16_u (i32.const 1074)) (i32.const 0x01c8)))
        (local.set $receipt (i64.load32_u (i32.const 1078)))))
    (call $append (i64.const {ANSWERS})
      (i64.or (local.get $token) (i64.shl (local.get $receipt) (i64.const 32))))
    (if (i32.and (i32.eqz (local.get $is_paid))
          (i64.eqz (i64.and (local.get $token) (i64.const {CANCELS}))))
      (then
        (call $add_seats (i64.const -1))
        (call $append (i64.const {REFUNDS}) (local.get $token))
        (if (i64.eqz (local.get $receipt))
          (then (call $ask (i64.or (local.get $token) (i64.const {CANCELS})))))))
    (if (i64.eqz (call $get (i32.const 1) (i32.const 1) (i32.const 0) (i32.const 0)))
      (then (return (i32.const 0))))
    (call $end (local.get $token) (i64.const {HANDLER_FAILS}) (i64.const {HANDLER_TRAPS})))

  (func $buy (result i32)
    (local $token i64)
    (call $input_read (i32.const 1024) (i32.const 0) (i32.const 5))
    (local.set $token (i64.load32_u (i32.const 1025)))
    (call $add_seats (i64.const 1))
    (call $append (i64.const {DEPOSITS}) (local.get $token))
    (call $ask (local.get $token))
    (if (call $is (local.get $token) (i64.const {CALLEE_FAILS}))
      (then (call $append (i64.const {CLOSED}) (local.get $token))))
    (if (i32.eqz (call $is (local.get $token) (i64.const {FAILS})))
      (then (call $output (i32.const 320) (i32.const 38))))
    (call $end (local.get $token) (i64.const {FAILS}) (i64.const {TRAPS})))

  (func (export "balsa_call") (param $method i32) (param i32) (result i32)
    (if (i32.eqz (local.get $method)) (then (return (call $buy))))

    ;; Mend
    (if (i32.eq (local.get $method) (i32.const 1))
      (then
        (call $put (i32.const 1) (i32.const 1) (i32.const 0) (i32.const 0))
        (call $output (i32.const 0) (i32.const 0))
        (return (i32.const 0))))

    ;; Watch names only its own keys. The answer to a paid charge changes none of them.
    (call $load_seats)
    (i64.store (i32.const 202) (call $length (i64.const {DEPOSITS})))
    (i64.store (i32.const 211) (call $length (i64.const {REFUNDS})))
    (i64.store (i32.const 220) (call $length (i64.const {ANSWERS})))
    (call $output (i32.const 192) (i32.const 36))
    (call $wait_range (i32.const 0) (i32.const 1) (i32.const 2) (i32.const 1))
    (i32.const 0)))
