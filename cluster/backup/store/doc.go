// Package store stores the files of backups in a local directory or in S3. It knows nothing about
// their contents. Writes are atomic and durable, and errors distinguish a missing file from an
// unreadable one, which may still be intact.
//
// The files:
//
//	store.go           the Store interface, and Open
//	dir.go             a local directory
//	s3.go              S3 and compatible servers, with retries and resumed downloads
//	credentials.go     the sources of S3 credentials
//	response_guard.go  tells the responses of S3 from those of a proxy
//	transport.go       HTTP transports for S3: stall detection, and endpoints with a path
package store
