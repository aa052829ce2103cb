package main

import (
	"net"
	"sync/atomic"
	"time"
)

// A slowness delays each direction of the links of one host, or of all if the host is empty.
type slowness struct {
	host  string
	delay time.Duration
}

// A relay on the bridge carries the connections between members, and delays their bytes.
type relay struct {
	listeners []net.Listener
	slow      atomic.Pointer[slowness]
}

// add returns the URL at which the others reach a member through the relay.
func (r *relay) add(m *member) (string, error) {
	listener, err := net.Listen("tcp", "10.0.0.254:0")
	if err != nil {
		return "", err
	}
	r.listeners = append(r.listeners, listener)
	go func() {
		for {
			caller, err := listener.Accept()
			if err != nil {
				return
			}
			go r.connect(caller, m.host)
		}
	}()
	return "http://" + listener.Addr().String(), nil
}

func (r *relay) connect(caller net.Conn, host string) {
	called, err := net.Dial("tcp", host+":2380")
	if err != nil {
		caller.Close()
		return
	}
	from := caller.RemoteAddr().(*net.TCPAddr).IP.String()
	delay := func() time.Duration {
		if slow := r.slow.Load(); slow != nil && (slow.host == "" || slow.host == from || slow.host == host) {
			return slow.delay
		}
		return 0
	}
	go carry(caller, called, delay)
	carry(called, caller, delay)
}

func carry(from, to net.Conn, delay func() time.Duration) {
	type part struct {
		due   time.Time
		bytes []byte
	}
	parts := make(chan part, 1024)
	defer close(parts)
	go func() {
		defer to.Close()
		for part := range parts {
			time.Sleep(time.Until(part.due))
			to.Write(part.bytes) // after an error, the other direction ends both
		}
	}()
	for {
		bytes := make([]byte, 4096)
		count, err := from.Read(bytes)
		if err != nil {
			return
		}
		parts <- part{time.Now().Add(delay()), bytes[:count]}
	}
}

func (r *relay) close() {
	for _, listener := range r.listeners {
		listener.Close()
	}
}
