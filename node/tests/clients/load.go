// See README.md.
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"strconv"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"example/kvstore"
)

func main() {
	streams := must(strconv.Atoi(os.Args[1]))
	commands := must(strconv.Atoi(os.Args[2]))
	plaintext := grpc.WithTransportCredentials(insecure.NewCredentials())
	store := kvstore.NewKvStoreClient(must(grpc.NewClient(os.Getenv("BALSA_ENDPOINTS"), plaintext)))

	counts := make(chan int)
	for stream := 0; stream < streams; stream++ {
		go func() { counts <- load(store, commands) }()
	}
	sum := 0
	for stream := 0; stream < streams; stream++ {
		sum += <-counts
	}
	fmt.Println(sum)
}

func load(store kvstore.KvStoreClient, commands int) int {
	call := must(store.Load(context.Background()))
	go func() {
		// Recv reports why a stream has failed.
		for number := 0; number < commands; number++ {
			if call.Send(&kvstore.PutRequest{Key: []byte(strconv.Itoa(number))}) != nil {
				return
			}
		}
		call.CloseSend()
	}()
	for count := 0; ; count++ {
		if _, err := call.Recv(); err == io.EOF {
			return count
		} else if err != nil {
			panic(err)
		}
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
