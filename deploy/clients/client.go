// An example client of lvsmesh's gRPC API. docs/reference/grpc.md explains how to build and run it.
package main

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"log"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	api "lvsmesh/v1"
)

const (
	usage = "usage: client CREDENTIALS AGENT[,AGENT]... status | drain NODE | weight POOL ADDRESS WEIGHT | events"
	udp   = 17
	pause = 500 * time.Millisecond
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func connect(directory, agent string) api.ControlClient {
	authorities := x509.NewCertPool()
	authorities.AppendCertsFromPEM(must(os.ReadFile(filepath.Join(directory, "ca.pem"))))
	own := must(tls.LoadX509KeyPair(filepath.Join(directory, "cert.pem"), filepath.Join(directory, "key.pem")))
	// Every agent's certificate has the name "lvsmesh".
	config := &tls.Config{RootCAs: authorities, Certificates: []tls.Certificate{own}, ServerName: "lvsmesh"}
	// A dead machine closes no stream, so only pings detect it.
	pings := grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 5 * time.Second})
	return api.NewControlClient(must(grpc.Dial(agent, grpc.WithTransportCredentials(credentials.NewTLS(config)), pings)))
}

// drain stops new connections to a real server, and waits until its open connections have ended.
func drain(ctx context.Context, control api.ControlClient, node string) {
	servers := must(control.Drain(ctx, &api.DrainRequest{What: node, Message: "example client"})).RealServers
	// IPVS counts a connection as active only after its handshake, so look twice.
	for look := 0; look < 2; look++ {
		time.Sleep(pause)
		for !isIdle(ctx, control, servers) {
			time.Sleep(pause)
		}
	}
	fmt.Println("drained", strings.Join(servers, " "))
}

// isIdle reports whether no holder gives these real servers a weight, or has a connection to them.
func isIdle(ctx context.Context, control api.ControlClient, servers []string) bool {
	inUse := map[string]bool{}
	for _, vip := range must(control.Status(ctx, &api.StatusRequest{})).Vips {
		if vip.Holder == "" {
			return false
		}
		for _, service := range must(control.ListIpvs(ctx, &api.ListIpvsRequest{Node: vip.Holder})).Services {
			for _, entry := range service.Destinations {
				// IPVS counts every UDP flow as inactive.
				hasFlows := service.Protocol == udp && entry.Inactive > 0
				if entry.Weight > 0 || entry.Active > 0 || entry.Persistent > 0 || hasFlows {
					inUse[net.JoinHostPort(entry.Address, fmt.Sprint(entry.Port))] = true
				}
			}
		}
	}
	for _, server := range servers {
		if inUse[server] {
			return false
		}
	}
	return true
}

// setWeight changes one value of the document without overwriting a concurrent change, and returns the revision.
func setWeight(ctx context.Context, control api.ControlClient, poolName, address string, weight uint32) uint64 {
	for {
		current := must(control.Get(ctx, &api.GetRequest{}))
		isFound := false
		for _, pool := range current.Document.GetPools() {
			for _, server := range pool.RealServers {
				if pool.Name == poolName && server.Address == address {
					server.Weight = &weight
					isFound = true
				}
			}
		}
		if !isFound {
			log.Fatalf("pool %s has no real server %s", poolName, address)
		}
		id := make([]byte, 16)
		must(rand.Read(id))
		applied, err := control.Apply(ctx, &api.ApplyRequest{
			Document: current.Document, ExpectedRevision: &current.Revision, RequestId: hex.EncodeToString(id),
		})
		// Aborted: somebody else has changed the document since Get. Start again from their revision.
		if status.Code(err) != codes.Aborted {
			return must(applied, err).Revision
		}
	}
}

func isReady(fleet *api.StatusResponse, revision uint64) bool {
	works := func(verdict string) bool { return verdict == "serving" || verdict == "degraded" }
	ready := true
	for _, node := range fleet.Nodes {
		ready = ready && node.Reachable && node.Converged && node.Revision >= revision
	}
	for _, vip := range fleet.Vips {
		ready = ready && works(vip.Verdict)
	}
	for _, service := range fleet.Services {
		ready = ready && works(service.Verdict) && service.PendingChecks == 0
		for _, server := range service.RealServers {
			ready = ready && server.GetIntended()
		}
	}
	return ready
}

// watchEvents prints every event once. Whenever a stream ends, with or without an error, it resumes at the next agent.
func watchEvents(ctx context.Context, agents []api.ControlClient) {
	var lastNumber uint64
	for turn := 0; ; turn++ {
		stream, err := agents[turn%len(agents)].WatchEvents(ctx, &api.WatchEventsRequest{After: lastNumber})
		for err == nil {
			var response *api.WatchEventsResponse
			response, err = stream.Recv()
			for _, event := range response.GetEvents() {
				fmt.Println(event.Number, event.Kind, event.Text)
				lastNumber = event.Number
			}
		}
		if code := status.Code(err); code == codes.Unauthenticated || code == codes.PermissionDenied {
			log.Fatal(err)
		}
		log.Printf("the stream has ended (%v); reconnecting", err)
		time.Sleep(time.Second)
	}
}

func main() {
	log.SetFlags(0)
	if len(os.Args) < 4 {
		log.Fatal(usage)
	}
	var agents []api.ControlClient
	for _, agent := range strings.Split(os.Args[2], ",") {
		agents = append(agents, connect(os.Args[1], agent))
	}
	control := agents[0]
	// The feature level of the .proto files. Without it, the agent refuses to change the document.
	unlimited := metadata.AppendToOutgoingContext(context.Background(), "lvsmesh-level", "12")
	ctx, cancel := context.WithTimeout(unlimited, 5*time.Minute)
	defer cancel()

	switch command := os.Args[3:]; {
	case command[0] == "status" && len(command) == 1:
		summary := must(control.Status(ctx, &api.StatusRequest{})).Summary
		fmt.Printf("%s: %s\n", summary.GetState(), summary.GetHeadline())
	case command[0] == "drain" && len(command) == 2:
		drain(ctx, control, command[1])
	case command[0] == "weight" && len(command) == 4:
		weight := must(strconv.ParseUint(command[3], 10, 32))
		revision := setWeight(ctx, control, command[1], command[2], uint32(weight))
		for !isReady(must(control.Status(ctx, &api.StatusRequest{})), revision) {
			time.Sleep(pause)
		}
		fmt.Println("revision", revision, "is ready")
	case command[0] == "events" && len(command) == 1:
		watchEvents(unlimited, agents)
	default:
		log.Fatal(usage)
	}
}
