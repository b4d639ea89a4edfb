// Package bucket uploads an archive to an S3 object store, and reads a bucket as an
// archive. README.md is the guide for operators. store/FORMAT.md lists the objects.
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
