package testutil

import "strings"

// Go's runtime frees cached certificates whenever it likes, which is no leak. etcd knows that
// goroutine only by its name in older versions of Go.
func interestingGoroutines() (stacks []string) {
	for _, stack := range interestingGoroutinesEmbedded() {
		if !strings.Contains(stack, "crypto/tls.(*weakCertCache).newCert") {
			stacks = append(stacks, stack)
		}
	}
	return stacks
}
