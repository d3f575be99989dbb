# Builds counter.wasm in $(BUILD), with clang, wasi-libc and protoc:
#
#   apt-get install clang-19 lld-19 libclang-rt-19-dev-wasm32 wasi-libc protobuf-compiler

BUILD ?= ../../target/counter-c
CLANG ?= $(firstword $(foreach version,-19 -20 -21 -18 -17 -16,\
	$(shell command -v clang$(version))) clang)
PROTOC ?= protoc

# A reactor exports functions instead of `main`. The stack has only 64 KiB, because each call pays
# for the memory that it touches. It comes before the data, so that an overflow traps.
CFLAGS := --target=wasm32-wasi -mexec-model=reactor -std=c11 -Oz -Wall -Wextra -I../../sdk
LDFLAGS := -Wl,-zstack-size=65536,--stack-first,--strip-debug

.PHONY: module compiler
module: $(BUILD)/counter.wasm

# Checks that compiler, linker, libraries and protoc are installed.
compiler:
	$(PROTOC) --version
	echo '#include <stdlib.h>' | $(CLANG) $(CFLAGS) -x c - $(LDFLAGS) -o /dev/null

SOURCES := counter.c protobuf.c protobuf.h ../../sdk/balsa.h

$(BUILD)/counter.wasm: $(SOURCES) $(BUILD)/module.bin Makefile
	$(CLANG) $(CFLAGS) -Wa,-I$(BUILD) counter.c protobuf.c $(LDFLAGS) -o $@

# The metadata section: module.textproto and the descriptors, which are escaped as octal numbers.
$(BUILD)/module.bin: module.textproto ../../sdk/module.proto $(BUILD)/descriptors.bin
	{ cat module.textproto; \
	  printf 'file_descriptor_set: "%s"\n' \
	    "$$(od -An -v -to1 $(BUILD)/descriptors.bin | tr -d '\n' | tr ' ' '\\')"; } \
	| $(PROTOC) -I ../../sdk --encode=balsa.module.v1.Module module.proto > $@.new
	mv $@.new $@

$(BUILD)/descriptors.bin: ../counter/proto/counter.proto
	mkdir -p $(BUILD)
	$(PROTOC) -I ../counter/proto --include_imports --descriptor_set_out=$@ counter.proto
