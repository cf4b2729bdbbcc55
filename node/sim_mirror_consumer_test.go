package node

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
)

// errMirrorProtocol marks a response that no fault can excuse.
var errMirrorProtocol = errors.New("protocol")

// mirror is a copy of a bucket that follows the change feed. It knows only the documented HTTP protocol,
// and belongs to one goroutine at a time.
type mirror struct {
	name   string
	http   *http.Client
	bucket string
	prefix string
	level  string // of the watch and the listings

	token  string
	keys   mirrorKeys    // as of token
	resets []mirrorReset // without the one that gave it its first token
	events int
}

// mirrorKeys has the values of the keys that have any.
type mirrorKeys map[string][]api.Value

type mirrorReset struct {
	at     time.Time
	node   string
	reason api.ResetReason
	level  string
}

func (m *mirror) String() string { return fmt.Sprintf("%s of %s at %s", m.name, m.bucket, m.level) }

// fork returns a consumer that continues from the same copy and token.
func (m *mirror) fork(name string) *mirror {
	forked := *m
	forked.name = name
	forked.keys = maps.Clone(m.keys)
	forked.resets = nil
	forked.events = 0
	return &forked
}

// get returns the body of a successful response, which the caller must close.
func (m *mirror) get(ctx context.Context, h *simHost, route string, query url.Values) (io.ReadCloser, error) {
	query.Set("prefix", m.prefix)
	query.Set("consistency", m.level)
	maps.DeleteFunc(query, func(_ string, values []string) bool { return values[0] == "" })
	target := fmt.Sprintf("http://%s:7070/v1/%s/%s?%s", h.ip, route, m.bucket, query.Encode())
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, target, nil)
	if err != nil {
		return nil, err
	}
	response, err := m.http.Do(request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode == http.StatusOK {
		return response.Body, nil
	}
	defer response.Body.Close()
	detail, _ := io.ReadAll(response.Body)
	err = fmt.Errorf("%s through %s: status %d: %s", route, h.name, response.StatusCode, detail)
	if response.StatusCode <= http.StatusInternalServerError {
		return nil, fmt.Errorf("%w: %w", errMirrorProtocol, err)
	}
	return nil, err
}

// list returns what the mirror should contain.
func (m *mirror) list(ctx context.Context, h *simHost) (mirrorKeys, error) {
	keys := mirrorKeys{}
	for cursor := ""; ; {
		body, err := m.get(ctx, h, "kv", url.Values{"values": {"true"}, "limit": {"1000"}, "cursor": {cursor}})
		if err != nil {
			return nil, err
		}
		var page api.Page[api.Object]
		err = json.NewDecoder(body).Decode(&page)
		body.Close()
		if err != nil {
			return nil, err
		}
		for _, object := range page.Keys {
			keys[string(object.Key)] = object.Values
		}
		cursor = page.Cursor
		if cursor == "" {
			return keys, nil
		}
	}
}

// poll reads one page.
func (m *mirror) poll(ctx context.Context, h *simHost) (caughtUp bool, err error) {
	return m.stream(ctx, h, time.Millisecond, math.MaxInt)
}

// stream reads a watch, and hangs up after maxLines. It discards the events that no token has followed.
func (m *mirror) stream(ctx context.Context, h *simHost, wait time.Duration, maxLines int) (caughtUp bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, wait+10*time.Second)
	defer cancel()
	body, err := m.get(ctx, h, "watch", url.Values{"since": {m.token}, "wait": {wait.String()}})
	if err != nil {
		return false, err
	}
	defer body.Close()

	lines := bufio.NewReader(body)
	staged := mirrorKeys{}
	for range maxLines {
		line, err := lines.ReadBytes('\n')
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return false, err
		}
		var event api.WatchEvent
		if err := json.Unmarshal(line, &event); err != nil {
			return false, fmt.Errorf("%w: %s sent %q: %w", errMirrorProtocol, h.name, line, err)
		}
		if event.Reset {
			clear(staged)
			if err := m.reload(ctx, h, event.Reason); err != nil {
				return false, err
			}
		}
		if event.Key != "" {
			staged[string(event.Key)] = event.Values
		}
		if event.ResumeToken != "" {
			m.commit(staged, event.ResumeToken)
			clear(staged)
			caughtUp = !event.More && !event.Reset
		}
	}
	return caughtUp, nil
}

// reload replaces the copy after a reset.
func (m *mirror) reload(ctx context.Context, h *simHost, reason api.ResetReason) error {
	if m.token != "" {
		m.resets = append(m.resets, mirrorReset{time.Now(), h.name, reason, m.level})
	}
	keys, err := m.list(ctx, h)
	if err != nil {
		return err
	}
	m.keys = keys
	return nil
}

func (m *mirror) commit(changes mirrorKeys, token string) {
	for key, values := range changes {
		m.keys[key] = values
		if len(values) == 0 {
			delete(m.keys, key)
		}
	}
	m.events += len(changes)
	m.token = token
}

// catchUp polls the nodes that next returns, until one says that there is no more.
func (m *mirror) catchUp(next func() *simHost) error {
	var lastErr error
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); {
		caughtUp, err := m.poll(context.Background(), next())
		if caughtUp || errors.Is(err, errMirrorProtocol) {
			return err
		}
		lastErr = err
		time.Sleep(20 * time.Millisecond)
	}
	return errors.Join(fmt.Errorf("the %v has not caught up within a minute", m), lastErr)
}

// differences describes the keys whose values are not the wanted ones.
func (k mirrorKeys) differences(want mirrorKeys) (wrong []string) {
	both := maps.Clone(want)
	maps.Copy(both, k)
	for _, key := range slices.Sorted(maps.Keys(both)) {
		got := slices.Sorted(slices.Values(describeValues(k[key])))
		wanted := slices.Sorted(slices.Values(describeValues(want[key])))
		if !slices.Equal(got, wanted) {
			wrong = append(wrong, fmt.Sprintf("%s is %s, want %s", key, got, wanted))
		}
	}
	return wrong
}
