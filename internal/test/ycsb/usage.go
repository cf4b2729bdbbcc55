package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"runtime/pprof"
	"strconv"
	"strings"
	"time"
)

// clockTick is the unit of the CPU times in /proc.
const clockTick = 10 * time.Millisecond

// cpuUsage is user and system CPU time.
type cpuUsage struct {
	servers time.Duration // of all nodes together
	client  time.Duration // of this process, including the generator and the binding
}

// readCPUUsage returns the CPU time used so far. It fails if a node has ended.
func readCPUUsage(c cluster) (cpuUsage, error) {
	client, err := processCPUTime(os.Getpid())
	if err != nil {
		return cpuUsage{}, err
	}
	usage := cpuUsage{client: client}
	for _, n := range c.nodes() {
		used, err := processCPUTime(n.pid)
		if err != nil {
			return cpuUsage{}, fmt.Errorf("node %s may have crashed: %w", n.name, err)
		}
		usage.servers += used
	}
	return usage, nil
}

func processCPUTime(pid int) (time.Duration, error) {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, err
	}
	// The program's name is in parentheses, and may contain spaces.
	afterName := string(stat[strings.LastIndexByte(string(stat), ')')+1:])
	var total time.Duration
	for _, field := range strings.Fields(afterName)[11:13] { // utime and stime
		ticks, err := strconv.ParseInt(field, 10, 64)
		if err != nil {
			return 0, err
		}
		total += time.Duration(ticks) * clockTick
	}
	return total, nil
}

// settle waits until the nodes together use less than a fifth of a core, or until limit has passed.
func settle(ctx context.Context, c cluster, limit time.Duration) error {
	const interval = 250 * time.Millisecond
	for end := time.Now().Add(limit); time.Now().Before(end) && ctx.Err() == nil; {
		before, err := readCPUUsage(c)
		if err != nil {
			return err
		}
		time.Sleep(interval)
		after, err := readCPUUsage(c)
		if err != nil {
			return err
		}
		if after.servers-before.servers < interval/5 {
			break
		}
	}
	return ctx.Err()
}

// largestResidentMiB returns the resident memory of the largest node. It leaves out mapped files,
// because etcd maps its database, and Rondo reads its own through the page cache.
func largestResidentMiB(c cluster) (int, error) {
	largest := 0
	for _, n := range c.nodes() {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", n.pid))
		if err != nil {
			return 0, fmt.Errorf("node %s may have crashed: %w", n.name, err)
		}
		_, field, _ := strings.Cut(string(status), "RssAnon:")
		var kibibytes int
		if _, err := fmt.Sscan(field, &kibibytes); err != nil {
			return 0, fmt.Errorf("node %s may have crashed: %w", n.name, err)
		}
		largest = max(largest, kibibytes>>10)
	}
	return largest, nil
}

// withProfiles calls work, and writes CPU profiles to pathPrefix-client.pprof, pathPrefix-n1.pprof
// and so on. The nodes must be told in advance how long to profile, which is duration.
func withProfiles(ctx context.Context, c cluster, pathPrefix string, duration time.Duration, work func() error) error {
	if err := os.MkdirAll(filepath.Dir(pathPrefix), 0o755); err != nil {
		return err
	}
	file, err := os.Create(pathPrefix + "-client.pprof")
	if err != nil {
		return err
	}
	if err := pprof.StartCPUProfile(file); err != nil {
		return errors.Join(err, file.Close())
	}
	nodes := c.nodes()
	downloads := make(chan error, len(nodes))
	for _, n := range nodes {
		url := fmt.Sprintf("%s/debug/pprof/profile?seconds=%.0f", n.url, math.Ceil(duration.Seconds()))
		go func() { downloads <- download(ctx, url, pathPrefix+"-"+n.name+".pprof") }()
	}

	errs := []error{work()}
	pprof.StopCPUProfile()
	errs = append(errs, file.Close())
	for range nodes {
		errs = append(errs, <-downloads)
	}
	return errors.Join(errs...)
}

func download(ctx context.Context, url, path string) error {
	body, err := fetch(ctx, url)
	if err != nil {
		return err
	}
	return os.WriteFile(path, body, 0o644)
}

func fetch(ctx context.Context, url string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", url, err)
	}
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("get %s: %s: %s", url, response.Status, body)
	}
	return body, nil
}
