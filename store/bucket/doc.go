// Package bucket uploads an archive to an S3 object store, and reads a bucket as an
// archive. README.md is the guide for operators. A bucket has these objects:
//
//	NODE/archive.json                NODE is the ID of the local archive
//	NODE/audit-OFFSET.log            the lines of its audit log from that byte on
//	NODE/evidence/NUMBER.…           the files of a signed statement (statements.go)
//	NODE/CHANNEL/SESSION@TAKE/
//	  NUMBER-FIRST-NEXT.sst          a segment
//	  NUMBER-FIRST-NEXT.seal         its line of the manifest; it makes the segment visible
//	  NUMBER-FIRST-NEXT.removed      a prune has deleted the segment, if that is absent
//	  found-NUMBER.json              the faults that were found by reading; the last list counts
//	holds/NODE-OFFSET-SIZE.copy      a copy of a piece of an audit log that has a hold
//	bundles/NODE-OFFSET-SIZE.bundle  a cache of many pieces (bundles.go)
//
// The package has two sides:
//
//   - For a directory it is the [store.Remote] (client.go). An uploader copies the audit log
//     and then the segments (uploader.go, auditcopy.go). It confirms them in that log and in
//     the manifests (confirm.go). A local file is deleted only after its object was read back
//     and compared (transfer.go).
//   - For s3://BUCKET/PREFIX it is the [store.Backend]. A catalog reads all seals
//     (catalog.go), and compares them with the audit logs of all nodes (survey.go). It joins
//     the recordings of different nodes whose last common messages are equal (join.go). The
//     holds are those in the audit logs (auditlogs.go, nodelog.go, holds.go). Damage that
//     a reader finds is stored (findings.go).
package bucket
