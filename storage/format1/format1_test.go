package format1

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb"

	"github.com/rondodb/rondo/internal/test/golden"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
)

// node.TestOldClustersServeWhatTheyServed checks what clients see. These tests check the state that matters only
// after a fault.

func storedMetadata(t *testing.T, name string) []byte {
	dirs := golden.Extract(t, "../../internal/test/golden/testdata/d3451d5/cluster.zip")
	db, err := leveldb.OpenFile(filepath.Join(dirs, "n1", "db"), nil)
	require.NoError(t, err)
	defer db.Close()
	value, err := db.Get(metadataKey(name), nil)
	require.NoError(t, err)
	return value
}

func mustConvert(t *testing.T, name string, value []byte) []byte {
	converted, err := Convert(metadataKey(name), value)
	require.NoError(t, err)
	again, err := Convert(metadataKey(name), converted)
	require.NoError(t, err)
	require.Equal(t, converted, again, "a second conversion")
	return converted
}

func TestAcceptedLayoutsAreConverted(t *testing.T) {
	old := storedMetadata(t, "gossip/layout")
	layout := mustConvert(t, "gossip/layout", old)

	acceptor := mustConvert(t, "paxos/ring", storedMetadata(t, "paxos/ring"))
	body, checksum := acceptor[:len(acceptor)-4], acceptor[len(acceptor)-4:]
	assert.True(t, bytes.HasSuffix(body, appendSized(nil, layout)), "the last accepted value is the current layout")
	assert.Equal(t, crc32.Checksum(body, crc32.MakeTable(crc32.Castagnoli)), binary.BigEndian.Uint32(checksum))

	formation := func(layout []byte) []byte {
		return fmt.Appendf(nil, `{"attempt":1,"lock":{"attempt":1,"layout":%q}}`, base64.StdEncoding.EncodeToString(layout))
	}
	assert.Equal(t, formation(layout), mustConvert(t, "gossip/form", formation(old)))
}

func TestLostVotesStayLost(t *testing.T) {
	got := mustConvert(t, "topology/doubt", []byte(`{"doubtful":true,"loss":"x","aside":3,"promises":4}`))
	assert.JSONEq(t, `{"may_have_lost_votes":true,"loss":"x","aside":3,"promises":4}`, string(got))
}

func TestFollowerStaysReadOnlyWithoutItsPassword(t *testing.T) {
	reason, err := convertLink([]byte(`{"link":{"name":"eu","nodes":["eu1"],"password":"secret"}}`))
	require.NoError(t, err)
	assert.Equal(t, "this cluster followed eu until its upgrade, and no longer copies from there", string(reason))
}

func TestUnconvertibleLayoutsAreRefused(t *testing.T) {
	layout := storedMetadata(t, "gossip/layout")
	layout[0] = 2
	_, err := convertLayout(layout)
	assert.ErrorContains(t, err, "does not match its hash")

	body := layout[:len(layout)-8]
	_, err = convertLayout(binary.BigEndian.AppendUint64(body, ring.Digest(body)))
	assert.ErrorContains(t, err, "run all nodes with that commit once")
}

func metadataKey(name string) []byte {
	return append([]byte{record.SpaceFormerCallerMetadata}, name...)
}
