// Package bucket uploads an archive to an S3 object store, and reads a bucket as an archive. cmd/manual/15-format.md lists the
// objects.
//
// Several archives may upload to one bucket. Each of them is a node, and writes only below its own random ID:
//
//	NODE/archive.json                       announces the node and its format
//	NODE/audit-OFFSET.log                   a piece of its audit log
//	NODE/itch/DAY1@1/000001-1-101.sst       a segment; such a directory is the node's part of a recording
//	NODE/itch/DAY1@1/000001-1-101.seal      describes the segment, and makes it visible
//
// The package has two sides:
//
//   - For a directory it is the [store.Remote] (client.go). An uploader copies the audit log and then the segments
//     (uploader.go, auditcopy.go). It confirms them in that log and in the manifests (confirm.go). A local file is deleted only
//     after its object was read back and compared (transfer.go). A disk that has gone back in time gets a new ID (diverged.go).
//   - For s3://BUCKET/PREFIX it is the [store.Backend]. That lists the bucket, and reads the seals (backend.go) and the audit
//     log of each node (auditlogs.go, nodelog.go). It checks the listing against these logs, one part at a time (check.go).
//     Parts of different nodes are joined if their last common messages are equal (join.go). The holds are those in the audit
//     logs and in their copies (holds.go). Damage that a verification finds is stored beside the segments (findings.go).
//     A command reads only the seals of the sessions that it names (scope.go), and a server those that it needs (demand.go).
package bucket
