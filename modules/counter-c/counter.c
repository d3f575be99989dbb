// counter.v1.Counter in C, with the same replies and the same stored data as ../counter in Rust.
//
// Each call runs in a new instance, so static variables have their initial values, and memory is
// never freed.

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "balsa.h"
#include "protobuf.h"

// Positions in the method table: module.textproto has the same order.
enum method { ADD, REMOVE, GET, LIST, RESET_AT };

// Maximum bytes of a name, and maximum counters in one list or deleted by one alarm.
enum { NAME_MAX = 256, LIST_MAX = 1000 };

// --- Replies -------------------------------------------------------------------------------------

static int32_t answer(const struct pb_writer *response) {
    balsa_output(response->at, response->length);
    return BALSA_OK;
}

// The response of all methods except List: { int64 value = 1; }
static int32_t answer_value(int64_t value) {
    uint8_t room[PB_INT64_MAX];
    struct pb_writer response = PB_WRITER(room);
    pb_put_int64(&response, 1, value);
    return answer(&response);
}

// google.rpc.Status: { int32 code = 1; string message = 2; }. The host undoes the call's writes.
static int32_t refuse(int32_t code, const char *message) {
    uint8_t room[256];
    struct pb_writer status = PB_WRITER(room);
    pb_put_int64(&status, 1, code);
    pb_put_bytes(&status, 2, (struct bytes){(const uint8_t *)message, strlen(message)});
    balsa_output(status.at, status.length);
    return code;
}

static int32_t refuse_undecodable(void) {
    return refuse(BALSA_INVALID_ARGUMENT, "the request does not decode");
}

static int32_t check_length(struct bytes name) {
    if (name.length <= NAME_MAX) return BALSA_OK;
    char message[80];
    snprintf(message, sizeof message, "a name of %zu bytes: at most %d are allowed", name.length,
             NAME_MAX);
    return refuse(BALSA_INVALID_ARGUMENT, message);
}

static int32_t check_name(struct bytes name) {
    if (name.length == 0) return refuse(BALSA_INVALID_ARGUMENT, "the name is empty");
    return check_length(name);
}

// --- State ---------------------------------------------------------------------------------------

// The state is that of a Map<String, i64> named "values" in the Rust SDK (ABI.md, "Typed keys"). A
// key is the map's name, a byte 1, and the counter's name, escaped and terminated by a byte 0. A
// value is a message { int64 value = 1; }.
static const uint8_t MAP[] = {'v', 'a', 'l', 'u', 'e', 's', 1};

enum { KEY_MAX = sizeof MAP + 2 * NAME_MAX + 1, ITEM_MAX = 4 + KEY_MAX + 4 + PB_INT64_MAX };

struct key {
    uint8_t at[KEY_MAX];
    size_t length;
};

// The common prefix of the keys of all names that begin with `text`.
static struct key key_prefix(struct bytes text) {
    struct key key = {.length = sizeof MAP};
    memcpy(key.at, MAP, sizeof MAP);
    for (size_t i = 0; i < text.length; i++) {
        bool escaped = text.at[i] <= 1;
        if (escaped) key.at[key.length++] = 1;
        key.at[key.length++] = text.at[i] + escaped;
    }
    return key;
}

static struct key key_of(struct bytes name) {
    struct key key = key_prefix(name);
    key.at[key.length++] = 0;
    return key;
}

// Decodes the name in a key, in place.
static struct bytes name_in(uint8_t *key, size_t key_length) {
    uint8_t *name = key + sizeof MAP, *to = name;
    for (uint8_t *from = name; from < key + key_length - 1; from++) {
        *to++ = *from == 1 ? *++from - 1 : *from;
    }
    return (struct bytes){name, to - name};
}

static int64_t number_in(struct bytes stored) {
    struct pb_reader reader = {.rest = stored};
    int64_t value = 0;
    for (struct pb_field field; pb_next(&reader, &field);) {
        if (field.number == 1) pb_int64(&reader, &field, &value);
    }
    return value;
}

static int64_t read_value(const struct key *key) {
    uint8_t stored[PB_INT64_MAX];
    int64_t length = balsa_get(key->at, key->length, stored, sizeof stored);
    return length < 0 ? 0 : number_in((struct bytes){stored, length});
}

static void write_value(const struct key *key, int64_t value) {
    uint8_t room[PB_INT64_MAX];
    struct pb_writer stored = PB_WRITER(room);
    pb_put_int64(&stored, 1, value);
    balsa_put(key->at, key->length, stored.at, stored.length);
}

// --- Commands ------------------------------------------------------------------------------------

static int32_t add(struct pb_reader request) {
    struct bytes name = {0};
    int64_t amount = 0;
    for (struct pb_field field; pb_next(&request, &field);) {
        if (field.number == 1) pb_string(&request, &field, &name);
        if (field.number == 2) pb_int64(&request, &field, &amount);
    }
    if (request.bad) return refuse_undecodable();
    int32_t refused = check_name(name);
    if (refused) return refused;

    struct key key = key_of(name);
    int64_t value = read_value(&key), sum;
    if (__builtin_add_overflow(value, amount, &sum)) {
        char message[80];
        snprintf(message, sizeof message, "%" PRId64 " + %" PRId64 " does not fit 64 bits", value,
                 amount);
        return refuse(BALSA_OUT_OF_RANGE, message);
    }
    write_value(&key, sum);
    return answer_value(sum);
}

// The request of Remove and of Get: { string name = 1; }
static int32_t read_name(struct pb_reader request, struct bytes *name) {
    for (struct pb_field field; pb_next(&request, &field);) {
        if (field.number == 1) pb_string(&request, &field, name);
    }
    return request.bad ? refuse_undecodable() : check_name(*name);
}

static int32_t remove_counter(struct pb_reader request) {
    struct bytes name = {0};
    int32_t refused = read_name(request, &name);
    if (refused) return refused;
    struct key key = key_of(name);
    int64_t value = read_value(&key);
    balsa_delete(key.at, key.length);
    return answer_value(value);
}

// The request of ResetAt: { int64 time_ms = 1; }
static int32_t reset_at(struct pb_reader request) {
    int64_t time_ms = 0;
    for (struct pb_field field; pb_next(&request, &field);) {
        if (field.number == 1) pb_int64(&request, &field, &time_ms);
    }
    if (request.bad) return refuse_undecodable();
    if (time_ms < 0) return refuse(BALSA_INVALID_ARGUMENT, "time_ms is before 1970");
    balsa_alarm(time_ms);
    balsa_output("", 0);
    return BALSA_OK;
}

// --- Queries -------------------------------------------------------------------------------------

static int32_t get(struct pb_reader request) {
    struct bytes name = {0};
    int32_t refused = read_name(request, &name);
    if (refused) return refused;
    struct key key = key_of(name);
    return answer_value(read_value(&key));
}

// Keys with start <= key < end.
struct range {
    struct bytes start, end;
};

static int compare(struct bytes a, struct bytes b) {
    int order = memcmp(a.at, b.at, a.length < b.length ? a.length : b.length);
    return order ? order : (a.length > b.length) - (a.length < b.length);
}

// A page token is the last key without the map's prefix, and then this trailer, as in the Rust SDK.
struct trailer {
    uint8_t zeros[3], mark[4], checksum[4];
};

// The checksum is FNV-1a of the list's prefix and a zero byte.
static struct trailer trailer_of(struct bytes prefix) {
    uint32_t hash = 0x811c9dc5;
    for (size_t i = 0; i <= prefix.length; i++) {
        hash = (hash ^ (i < prefix.length ? prefix.at[i] : 0)) * 0x01000193;
    }
    struct trailer trailer = {.mark = {0xb5, 0x9e, 0xf7, 0x01}};
    memcpy(trailer.checksum, &hash, sizeof hash);
    return trailer;
}

// Removes the trailer from a token. A token without the mark is a key alone. Returns false if the
// token is for another list.
static bool take_trailer(struct bytes *token, const struct trailer *own) {
    const uint8_t *end = token->at + token->length;
    size_t marked = sizeof own->mark + sizeof own->checksum;
    if (token->length < marked || memcmp(end - marked, own->mark, sizeof own->mark)) return true;
    if (token->length < sizeof *own || memcmp(end - sizeof *own, own, sizeof *own)) return false;
    token->length -= sizeof *own;
    return true;
}

// Moves the start of a range behind the last key of the previous page. Returns false if the token
// is for another range.
static bool skip_page(struct range *range, struct bytes token, const struct trailer *trailer) {
    if (!take_trailer(&token, trailer)) return false;
    uint8_t *start = malloc(sizeof MAP + token.length + 1);
    memcpy(start, MAP, sizeof MAP);
    memcpy(start + sizeof MAP, token.at, token.length);
    struct bytes last = {start, sizeof MAP + token.length};
    if (last.length > BALSA_STORED_KEY_BYTES_MAX) return false;
    if (compare(last, range->start) < 0 || compare(last, range->end) >= 0) return false;
    start[last.length] = 0;
    range->start = (struct bytes){start, last.length + 1};
    return true;
}

// The unread part of a page.
struct page {
    uint8_t *at;
};

static uint32_t take_u32(struct page *page) {
    uint32_t number;
    memcpy(&number, page->at, sizeof number);
    page->at += sizeof number;
    return number;
}

static struct bytes take_bytes(struct page *page) {
    struct bytes bytes = {.length = take_u32(page)};
    bytes.at = page->at;
    page->at += bytes.length;
    return bytes;
}

// Reads a page of counters, into a buffer that the next page reuses. It consists of the number of
// items, a byte that is 1 if there are more, and the items.
static struct page scan(const struct range *range, uint32_t flags, uint32_t limit) {
    static uint8_t scanned[5 + LIST_MAX * ITEM_MAX];
    balsa_scan(range->start.at, range->start.length, range->end.at, range->end.length, flags, limit,
               sizeof scanned, scanned, sizeof scanned);
    return (struct page){scanned};
}

// Entry: { string name = 1; int64 value = 2; }
static void put_entry(struct pb_writer *response, struct bytes name, int64_t value) {
    uint8_t room[NAME_MAX + 2 * PB_INT64_MAX];
    struct pb_writer entry = PB_WRITER(room);
    pb_put_bytes(&entry, 1, name);
    pb_put_int64(&entry, 2, value);
    pb_put_message(response, 1, &entry);
}

static int32_t list_range(const struct range *range, uint32_t limit,
                          const struct trailer *trailer) {
    static uint8_t room[LIST_MAX * ITEM_MAX], token[KEY_MAX + sizeof *trailer];
    struct page page = scan(range, 0, limit);
    uint32_t left = take_u32(&page);
    bool more = *page.at++;

    struct pb_writer response = PB_WRITER(room);
    while (left-- > 0) {
        struct bytes key = take_bytes(&page);
        struct bytes next = {token, key.length - sizeof MAP + sizeof *trailer};
        if (left == 0) {
            memcpy(token, key.at + sizeof MAP, key.length - sizeof MAP);
            memcpy(token + next.length - sizeof *trailer, trailer, sizeof *trailer);
        }
        struct bytes name = name_in((uint8_t *)key.at, key.length);
        put_entry(&response, name, number_in(take_bytes(&page)));
        if (left == 0 && more) pb_put_bytes(&response, 2, next);
    }
    return answer(&response);
}

static int32_t list(struct pb_reader request) {
    struct bytes prefix = {0}, token = {0};
    uint32_t limit = 0;
    for (struct pb_field field; pb_next(&request, &field);) {
        if (field.number == 1) pb_string(&request, &field, &prefix);
        if (field.number == 2) pb_uint32(&request, &field, &limit);
        if (field.number == 3) pb_bytes(&request, &field, &token);
    }
    if (request.bad) return refuse_undecodable();
    int32_t refused = check_length(prefix);
    if (refused) return refused;

    // The range ends before the prefix with its last byte incremented. No byte of UTF-8 is 255.
    struct key start = key_prefix(prefix), end = start;
    end.at[end.length - 1]++;
    struct range range = {{start.at, start.length}, {end.at, end.length}};
    struct trailer trailer = trailer_of(range.start);
    if (token.length != 0 && !skip_page(&range, token, &trailer)) {
        return refuse(BALSA_INVALID_ARGUMENT, "the page token is for another range");
    }
    return list_range(&range, limit == 0 || limit > LIST_MAX ? LIST_MAX : limit, &trailer);
}

// --- Exports -------------------------------------------------------------------------------------

void balsa_abi_1(void) {}

// Runs at the time that ResetAt has set. Deletes all counters, a part at a time, with clients'
// commands in between. The import has the name balsa_alarm in C, so this function has another one.
BALSA_EXPORT(balsa_alarm) int32_t on_alarm(void) {
    struct key start = key_prefix((struct bytes){0}), end = start;
    end.at[end.length - 1]++;
    struct range all = {{start.at, start.length}, {end.at, end.length}};
    struct page page = scan(&all, BALSA_SCAN_KEYS_ONLY, LIST_MAX);
    uint32_t left = take_u32(&page);
    bool more = *page.at++;
    while (left-- > 0) {
        struct bytes key = take_bytes(&page);
        take_bytes(&page);
        balsa_delete(key.at, key.length);
    }
    if (more) {
        balsa_context_t context;
        balsa_context(&context, sizeof context);
        balsa_alarm(context.time_ms);
    }
    return BALSA_OK;
}

int32_t balsa_call(uint32_t method, uint32_t input_len) {
    uint8_t *input = malloc(input_len);
    balsa_input_read(input, 0, input_len);
    struct pb_reader request = {.rest = {input, input_len}};
    switch (method) {
    case ADD: return add(request);
    case REMOVE: return remove_counter(request);
    case GET: return get(request);
    case LIST: return list(request);
    case RESET_AT: return reset_at(request);
    default: return BALSA_UNIMPLEMENTED;
    }
}

// The metadata section. clang's section attribute would put an array into the data section instead.
__asm__(".section .custom_section.balsa.module,\"\",@\n.incbin \"module.bin\"\n");
