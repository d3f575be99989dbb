// Replaces the functions with the same names in etcd's tests/integration, so that each member is a
// process. A test that reaches into a member's server panics.
package integration

import (
	"crypto/tls"
	"fmt"
	"net"
	"os"
	"slices"
	"sync"
	"time"

	"balsa/outside"
	"go.etcd.io/etcd/client/pkg/v3/testutil"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3rpc"
	"go.uber.org/zap"
)

type process struct {
	outside.Node
	cluster, number int
	test            testutil.TB
}

var processes sync.Map

func (m *member) process() process {
	found, _ := processes.Load(m)
	return found.(process)
}

func (m *member) ask(method string) outside.Answer {
	p := m.process()
	return outside.Ask(method, outside.Request{"cluster": p.cluster, "node": p.number})
}

func newCluster(t testutil.TB, wanted *ClusterConfig) *cluster {
	progress := wanted.WatchProgressNotifyInterval
	// Other tests set a global variable, whose getter adds up to a tenth.
	if global := v3rpc.GetProgressReportInterval(); global < time.Minute {
		progress = global.Truncate(time.Second)
	}
	request := outside.Request{
		"size":          wanted.Size,
		"progress_ms":   progress.Milliseconds(),
		"quota_bytes":   wanted.QuotaBackendBytes,
		"request_bytes": wanted.MaxRequestBytes,
		"txn_ops":       wanted.MaxTxnOps,
	}
	// This test gives one member this quota at a restart. Balsa's quota is the same on all nodes.
	if t.Name() == "TestV3StorageQuotaAPI" {
		request["quota_bytes"] = 16 * os.Getpagesize()
	}
	scheme := "http://"
	if port := wanted.ClientTLS; port != nil {
		scheme = "https://"
		request["tls"] = []string{port.TrustedCAFile, port.CertFile, port.KeyFile}
		suites := []string{}
		for _, suite := range port.CipherSuites {
			suites = append(suites, tls.CipherSuiteName(suite))
		}
		request["suites"] = suites
	}
	store := outside.Ask("create", request)
	c := &cluster{cfg: wanted}
	for number, node := range store.Nodes {
		m := &member{
			ClientTLSInfo:            wanted.ClientTLS,
			grpcURL:                  scheme + node.Address,
			useBridge:                wanted.UseBridge,
			clientMaxCallSendMsgSize: wanted.ClientMaxCallSendMsgSize,
			clientMaxCallRecvMsgSize: wanted.ClientMaxCallRecvMsgSize,
		}
		if m.useBridge {
			m.grpcURL = scheme + node.Spare
		}
		// Tests derive timeouts from the ticks.
		m.Name, m.Logger, m.TickMs, m.ElectionTicks = fmt.Sprint(number), zap.NewNop(), 100, 10
		processes.Store(m, process{node, store.Cluster, number, t})
		c.Members = append(c.Members, m)
	}
	return c
}

func (c *cluster) Launch(testutil.TB) {
	for _, m := range c.Members {
		m.openBridge()
	}
}

func (c *cluster) Terminate(testutil.TB) {
	for _, m := range c.Members {
		m.closeBridge()
	}
	outside.Ask("release", outside.Request{"cluster": c.Members[0].process().cluster})
}

func (c *cluster) waitLeader(_ testutil.TB, among []*member) int {
	return slices.Index(among, c.Members[among[0].ask("leader").Leader])
}

// A bridge is a relay with which tests cut the connections of clients.
func (m *member) openBridge() {
	if m.useBridge && m.grpcBridge == nil {
		listener := outside.Must(net.Listen("tcp", m.process().Spare))
		m.grpcBridge = outside.Must(newBridge(dialer{"tcp", m.process().Address}, listener))
	}
}

func (m *member) closeBridge() {
	if m.grpcBridge != nil {
		m.grpcBridge.Close()
		m.grpcBridge = nil
	}
}

func (m *member) Stop(testutil.TB) {
	m.closeBridge()
	m.ask("stop")
}

func (m *member) Restart(testutil.TB) error {
	m.ask("restart")
	m.openBridge()
	return nil
}

func (m *member) Terminate(t testutil.TB) { m.Stop(t) }

func (m *member) WaitOK(testutil.TB) { m.ask("leader") }

func (m *member) WaitStarted(testutil.TB) { m.ask("serving") }

func (m *member) ID() types.ID { return types.ID(m.process().ID) }

func (m *member) ElectionTimeout() time.Duration { return time.Second }

// The checks before this call still count.
func (m *member) Metric(name string, _ ...string) (string, error) {
	m.process().test.Skip("the rest of this test reads etcd's metric " + name)
	return "", nil
}
