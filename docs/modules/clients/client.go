package main

import (
	"context"
	"os"
	"slices"
	"time"

	"github.com/google/uuid"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	_ "google.golang.org/grpc/health" // for healthCheckConfig
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/dns"
	"google.golang.org/grpc/resolver/manual"
	"google.golang.org/grpc/status"

	"example/kvstore"
)

func connect() (kvstore.KvStoreClient, error) {
	config, err := os.ReadFile("service.json")
	if err != nil {
		return nil, err
	}
	nodes := manual.NewBuilderWithScheme("balsa")
	nodes.InitialState(resolver.State{Addresses: []resolver.Address{
		{Addr: "127.0.0.1:6000"}, {Addr: "127.0.0.1:6100"}, {Addr: "127.0.0.1:6200"},
	}})
	dns.SetMinResolutionInterval(time.Second)
	pings := keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 3 * time.Second}
	dials := grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: 5 * time.Second}
	dials.Backoff.MaxDelay = time.Second
	channel, err := grpc.NewClient("balsa:///nodes", grpc.WithResolvers(nodes),
		grpc.WithDefaultServiceConfig(string(config)),
		grpc.WithKeepaliveParams(pings),
		grpc.WithConnectParams(dials),
		grpc.WithUnaryInterceptor(repeat),
		grpc.WithTransportCredentials(insecure.NewCredentials()))
	return kvstore.NewKvStoreClient(channel), err
}

var passing = []codes.Code{codes.Unavailable, codes.Unknown, codes.DeadlineExceeded}

func newKey() string {
	return uuid.Must(uuid.NewV7()).String()
}

// repeat gives a call a key, unless it has one, and repeats it with that key.
func repeat(ctx context.Context, method string, request, response any,
	channel *grpc.ClientConn, send grpc.UnaryInvoker, options ...grpc.CallOption,
) error {
	if given, _ := metadata.FromOutgoingContext(ctx); given["idempotency-key"] == nil {
		ctx = metadata.AppendToOutgoingContext(ctx, "idempotency-key", newKey())
	}
	for end := time.Now().Add(30 * time.Second); ; time.Sleep(200 * time.Millisecond) {
		attempt, cancel := context.WithTimeout(ctx, 5*time.Second)
		err := send(attempt, method, request, response, channel, options...)
		cancel()
		if !slices.Contains(passing, status.Code(err)) || ctx.Err() != nil || time.Now().After(end) {
			return err
		}
	}
}

func put(store kvstore.KvStoreClient, key, value []byte, idempotencyKey string) (
	*kvstore.PutResponse, error,
) {
	ctx := metadata.AppendToOutgoingContext(context.Background(), "idempotency-key", idempotencyKey)
	return store.Put(ctx, &kvstore.PutRequest{Key: key, Value: value})
}

func reason(err error) string {
	for _, detail := range status.Convert(err).Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok && info.Domain == "balsa" {
			return info.Reason
		}
	}
	return ""
}
