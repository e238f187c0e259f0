// Package override runs hashicorp/raft and contains every change that Liana makes to its behavior.
// No other package rewrites, fabricates or withholds a Raft message.
//
// Many overrides depend on internals of v1.7.3, and a test pins that version. Each override has
// a test that runs the unmodified library and asserts the behavior described here. If such a test
// fails after an upgrade, the override is obsolete or broken.
//
// An override is allowed for only four reasons. Each row below gives the library's behavior, the
// code that overrides it, and the test.
//
// # Safety
//
//	Commits entries that it has not matched     capCommitIndex         TestCommitIndex
//	Counts learners in VerifyLeader             Raft.CheckLeadership   TestVerifyLeader
//	Lets a heartbeat lower the term             Raft.HandleHeartbeat   TestHeartbeatTerm
//	Ignores the snapshot's term at startup      RaiseTerm              TestInitialTerm
//	Sends a new replica the log from entry 1    replayGate             TestLogReplay
//	Continues after a failed append             guard                  TestFailedAppend
//	Lets a leader replace committed entries     checkHistory           TestCommittedEntries
//
// # Liveness
//
//	Panics on other store errors                guard                  TestStorePanic
//	Rejects a resent append after a snapshot    skipCompacted          TestResentAppend
//	Keeps a divergent log after a snapshot      Raft.Retire            TestDivergentLog
//	Denies votes to voters it does not know     admitCandidate         TestUnknownCandidate
//	Loses an early acknowledgment of promotion  Raft.Promote           TestPromotion
//	Limits an append by count, not size         limitAppendSize        TestAppendSize
//	Deadlocks on unread pipeline responses      maxUnreadResponses     TestUnreadPipeline
//	Blocks writes on repeated failed transfers  Raft.CanTransferTo     TestRepeatedTransfer
//	Reads a snapshot on its main goroutine      InstallSnapshot        TestSlowSnapshot
//	Waits forever for snapshot data             stallReader            TestStalledSnapshot
//	Keeps leading while its disk is stalled     waitWhileStalled       TestStalledLeader
//
// # Failover within two seconds
//
//	Denies votes until its own timeout          forgetLeader           TestForgetLeader
//	Campaigns only after a timeout              Raft.Campaign          TestCampaign
//	Backs off for up to 10 s per follower       AppendEntries          TestReplicationBackoff
//	Blocks writes while TimeoutNow is pending   TimeoutNow             TestPendingTimeoutNow
//
// # Cost per group
//
//	Uses one connection for each pipeline       sharedPipeline         TestSharedPipeline
//	Sends heartbeats separately for each group  sendHeartbeat          TestIdleHeartbeats
//	Resends an unchanged commit index           pipeline               TestIdleAppends
//	Sends each entry to each learner at once    learnerBatcher         TestLearnerBatches
//	Busy-waits during a leadership transfer     slowDownBusyWait       TestTransferBusyWait
package override
