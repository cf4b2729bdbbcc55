package node

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/ring"
)

// cluster starts the first nodes.
func (s *simulation) cluster(args []string) error {
	count, spare := 0, 0
	var err error
	for _, arg := range args {
		if text, is := strings.CutPrefix(arg, "spare="); is {
			spare, err = strconv.Atoi(text)
		} else {
			count, err = strconv.Atoi(arg)
		}
		if err != nil {
			return err
		}
	}
	if count < 1 || spare < 0 || count+spare > 9 {
		return fmt.Errorf("cluster of %q nodes", args)
	}
	return s.start(count, spare)
}

// startNodes starts nodes, including new ones. Options such as zone=b and weight=2 apply to the
// nodes that follow them.
func (s *simulation) startNodes(args []string) error {
	zone, weight := "", 0
	for _, arg := range args {
		if key, value, is := strings.Cut(arg, "="); is {
			var err error
			switch key {
			case "zone":
				zone = value
			case "weight":
				weight, err = strconv.Atoi(value)
			default:
				err = errors.New("unknown setting")
			}
			if err != nil {
				return fmt.Errorf("start %s: %w", arg, err)
			}
			continue
		}
		h, err := s.host(arg)
		if err != nil {
			h = s.add()
			if h.name != arg {
				return fmt.Errorf("start %s: the next node is %s", arg, h.name)
			}
			h.absent = true
			s.applyLinkFaults()
		}
		if h.absent {
			h.zone, h.weight = zone, weight
		}
		if err := s.boot(h); err != nil {
			return err
		}
	}
	if len(args) == 0 {
		return errors.New("start needs a node")
	}
	return nil
}

// wipeHost wipes a stopped machine, which then starts as a new node.
func (s *simulation) wipeHost(h *simHost) {
	if h.dir == "" {
		return
	}
	s.recordDataLoss()
	h.formerIDs = append(h.formerIDs, h.id)
	h.id, h.disk, h.dir, h.saved, h.joinless = "", memdisk.New(), "", nil, false
}

// newestRing returns the newest layout on any running node, or nil if there is none.
func (s *simulation) newestRing() *ring.Layout {
	var newest *ring.Layout
	for _, h := range s.up() {
		if l := h.running().members.Layout(); l != nil && (newest == nil ||
			l.Version() > newest.Version()) {
			newest = l
		}
	}
	return newest
}

// outside reports whether a node is not a member of the newest ring.
func (s *simulation) outside(h *simHost) bool {
	l := s.newestRing()
	return l != nil && !l.IsMember(h.id)
}

// withClusterLocked calls do while no fault can start or end.
func (s *simulation) withClusterLocked(do func()) {
	s.busy <- struct{}{}
	defer func() { <-s.busy }()
	do()
}

// ringRequest is an operator's request for a ring change.
type ringRequest struct {
	method, path string
	body         map[string]any
	first        *simHost // the node to send it to; nil = any running node
}

// ringRequestOf parses a command.
func (s *simulation) ringRequestOf(name string, args []string) (r ringRequest, err error) {
	via := ""
	if n := len(args); n >= 2 && args[n-2] == "via" {
		via, args = args[n-1], args[:n-2]
	}
	r = ringRequest{method: http.MethodPost, path: "/v1/cluster/ring", body: map[string]any{}}
	if n := len(args); n >= 1 && args[n-1] == "accept-loss" {
		r.body["accept_loss"], args = true, args[:n-1]
	}
	names := args
	switch name {
	case "join":
		r.body["add"] = args
	case "leave":
		via = cmp.Or(via, strings.Join(args, ""))
		r.body["remove"] = args
	case "remove":
		r.body["remove"] = args
	case "replace":
		if len(args) != 2 {
			return r, errors.New("replace needs two nodes")
		}
		r.body["replace"] = []api.Replacement{{Old: args[0], New: args[1]}}
	case "set":
		names = nil
		r.body["set"], err = settingsOf(args)
		if err != nil {
			return r, err
		}
	case "region":
		if err := regionChangeOf(args, r.body); err != nil {
			return r, err
		}
	case "cancel":
		r.method, r.path, r.body = http.MethodDelete, "/v1/cluster/ring/change", nil
	case "limit":
		bytes, names2 := 0, strings.Join(args, "")
		names = nil
		if names2 != "none" {
			bytes, err = strconv.Atoi(names2)
			if err != nil {
				return r, err
			}
		}
		r.method, r.path, r.body = http.MethodPut, "/v1/cluster/ring/limit",
			map[string]any{"bytes_per_s": bytes}
	default:
		return r, fmt.Errorf("unknown change %q", name)
	}
	if via == "" {
		s.withClusterLocked(func() { r.first = s.nodeForRequest(names) })
		return r, nil
	}
	r.first, err = s.host(via)
	return r, err
}

// settingsOf parses "n1 weight=2 zone=b n2 zone=c".
func settingsOf(args []string) (map[string]api.RingSetting, error) {
	all := map[string]api.RingSetting{}
	node := ""
	for _, arg := range args {
		key, value, is := strings.Cut(arg, "=")
		if !is {
			node = arg
			continue
		}
		setting := all[node]
		switch key {
		case "zone":
			setting.Zone = &value
		case "weight":
			weight, err := strconv.Atoi(value)
			if err != nil {
				return nil, err
			}
			setting.Weight = &weight
		default:
			return nil, fmt.Errorf("unknown setting %q", arg)
		}
		all[node] = setting
	}
	return all, nil
}

// nodeForRequest returns the first running member that the request is not about, or nil if there is
// none.
func (s *simulation) nodeForRequest(about []string) *simHost {
	up := s.up()
	for _, h := range up {
		if !slices.Contains(about, h.name) && !s.outside(h) {
			return h
		}
	}
	if len(up) > 0 {
		return up[0]
	}
	return nil
}

// runRingCommand sends a ring change to one node, and returns its response. A trailing "&" sends it
// in the background.
func (s *simulation) runRingCommand(name string, args []string) (string, error) {
	dry := name == "refused"
	if dry && len(args) > 0 {
		name, args = args[0], args[1:]
	}
	background := len(args) > 0 && args[len(args)-1] == "&"
	if background {
		args = args[:len(args)-1]
	}
	r, err := s.ringRequestOf(name, args)
	if err != nil {
		return "", err
	}
	if dry {
		return s.refusals(r)
	}
	text := strings.Join(append([]string{name}, args...), " ")
	if background {
		s.timedFaults.Go(func() { s.sendRingRequest(text, r) })
		return "", nil
	}
	return s.sendRingRequest(text, r), nil
}

// mustChange requests a ring change that must be agreed. Like an operator, it first repeats a dry run
// for up to a minute, because gossip needs time to discover nodes or to declare them dead.
func (s *simulation) mustChange(change []string) error {
	if len(change) == 0 {
		return errors.New("must needs a ring change")
	}
	for range 60 {
		refusals, err := s.runRingCommand("refused", change)
		if err != nil {
			return err
		}
		if refusals == notRefused {
			break
		}
		time.Sleep(time.Second)
	}
	answer, err := s.runRingCommand(change[0], change[1:])
	if err != nil {
		return err
	}
	if answer != "agreed" {
		return fmt.Errorf("the change was answered with %s", answer)
	}
	return nil
}

// sendRingRequest sends a request and logs the response.
func (s *simulation) sendRingRequest(text string, r ringRequest) string {
	up := false
	s.withClusterLocked(func() { up = r.first != nil && r.first.node != nil })
	if !up {
		return "no node is up"
	}
	via := r.first.name
	s.logEvent("%s, of %s", text, via)
	status, body := s.call(r)
	answer := formatResponse(status, body)
	s.logEvent("%s, of %s: %s %.300s", text, via, answer, body)
	s.countEvent(map[bool]string{true: "changes agreed", false: "changes refused"}[status/100 == 2])
	return answer
}

// call sends an HTTP request. The status is 0 if there was no response.
func (s *simulation) call(r ringRequest) (status int, body []byte) {
	transport := &http.Transport{DialContext: s.dialFromClients, DisableKeepAlives: true}
	defer transport.CloseIdleConnections()
	ctx, cancel := context.WithTimeout(context.Background(), operatorTimeout)
	defer cancel()
	var content io.Reader
	if r.body != nil {
		b, err := json.Marshal(r.body)
		if err != nil {
			return 0, []byte(err.Error())
		}
		content = bytes.NewReader(b)
	}
	request, err := http.NewRequestWithContext(ctx, r.method, "http://"+r.first.ip+
		":7070"+r.path, content)
	if err != nil {
		return 0, []byte(err.Error())
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := transport.RoundTrip(request)
	if err != nil {
		return 0, []byte(err.Error())
	}
	defer response.Body.Close()
	body, err = io.ReadAll(response.Body)
	if err != nil {
		return 0, []byte(err.Error())
	}
	return response.StatusCode, body
}

// operatorTimeout is the timeout of an operator's request.
const operatorTimeout = 30 * time.Second

// formatResponse formats a response, omitting the parts that differ between runs.
func formatResponse(status int, body []byte) string {
	var problem struct{ Code, Outcome string }
	switch {
	case status == 0:
		return "no answer"
	case status/100 == 2:
		return "agreed"
	case json.Unmarshal(body, &problem) != nil:
		return fmt.Sprintf("%d, and no problem: %.200s", status, body)
	}
	return strings.TrimSpace(fmt.Sprint(status, " ", problem.Code, " ", problem.Outcome))
}

// notRefused is the output of "refused" for a change that is possible.
const notRefused = "it is not"

// refusals returns the reasons why a change would be rejected.
func (s *simulation) refusals(r ringRequest) (string, error) {
	if r.first == nil || r.first.node == nil {
		return "no node is up", nil
	}
	r.body["dry_run"] = true
	status, body := s.call(r)
	var answer struct{ Plan api.RingPlan }
	if status != http.StatusOK {
		return formatResponse(status, body), nil
	}
	if err := json.Unmarshal(body, &answer); err != nil {
		return "", err
	}
	return cmp.Or(strings.Join(answer.Plan.Refused, "; "), notRefused), nil
}

// together requests two changes concurrently.
func (s *simulation) together(args []string) (string, error) {
	background := len(args) > 0 && args[len(args)-1] == "&"
	if background {
		args = args[:len(args)-1]
	}
	at := slices.Index(args, "/")
	if at < 1 || at == len(args)-1 {
		return "", errors.New("together needs two changes with a / between them")
	}
	both := [][]string{args[:at], args[at+1:]}
	answers := make([]string, len(both))
	var group sync.WaitGroup
	for i, words := range both {
		r, err := s.ringRequestOf(words[0], words[1:])
		if err != nil {
			return "", err
		}
		group.Go(func() { answers[i] = s.sendRingRequest(strings.Join(words, " "), r) })
	}
	if background {
		s.timedFaults.Go(group.Wait)
		return "", nil
	}
	group.Wait()
	slices.Sort(answers)
	return strings.Join(answers, "; "), nil
}
