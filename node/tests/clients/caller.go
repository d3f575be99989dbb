// See README.md.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"time"

	"example/kvstore"
)

func main() {
	store, err := connect()
	if err != nil {
		panic(err)
	}
	go follow(store)
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		name, key, _ := strings.Cut(lines.Text(), " ")
		if key == "-" {
			key = newKey()
		}
		go putAndSay(store, name, key)
	}
}

func putAndSay(store kvstore.KvStoreClient, name, key string) {
	response, err := put(store, []byte(name), []byte("1"), key)
	result := map[string]any{"version": fmt.Sprint(response.GetVersion())}
	if err != nil {
		failure := map[string]string{"idempotency_key": key, "reason": reason(err), "text": err.Error()}
		result = map[string]any{"error": failure}
	}
	text, _ := json.Marshal(result)
	fmt.Println(name, string(text))
}

func follow(store kvstore.KvStoreClient) {
	for ; ; time.Sleep(200 * time.Millisecond) {
		stream, err := store.Watch(context.Background(), &kvstore.WatchRequest{Prefix: []byte("mark")})
		for err == nil {
			var response *kvstore.WatchResponse
			response, err = stream.Recv()
			for _, event := range response.GetEvents() {
				fmt.Println(string(event.Value))
			}
		}
	}
}
