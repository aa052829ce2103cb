// Package storage calls each test that k8s.io/apiserver exports for its storage layer. See README.md in the parent directory.
package storage

import (
	"testing"

	"k8s.io/apiserver/pkg/features"
	suite "k8s.io/apiserver/pkg/storage/testing"
	"k8s.io/apiserver/pkg/util/feature"
	gates "k8s.io/component-base/featuregate/testing"
)

func TestCreateWithTTL(t *testing.T) {
	suite.RunTestCreateWithTTL(t.Context(), t, open(t))
}

func TestCreateWithKeyExist(t *testing.T) {
	suite.RunTestCreateWithKeyExist(t.Context(), t, open(t))
}

func TestGet(t *testing.T) {
	suite.RunTestGet(t.Context(), t, open(t))
}

func TestUnconditionalDelete(t *testing.T) {
	suite.RunTestUnconditionalDelete(t.Context(), t, open(t))
}

func TestConditionalDelete(t *testing.T) {
	suite.RunTestConditionalDelete(t.Context(), t, open(t))
}

func TestDeleteWithSuggestion(t *testing.T) {
	suite.RunTestDeleteWithSuggestion(t.Context(), t, open(t))
}

func TestDeleteWithSuggestionAndConflict(t *testing.T) {
	suite.RunTestDeleteWithSuggestionAndConflict(t.Context(), t, open(t))
}

func TestDeleteWithConflict(t *testing.T) {
	suite.RunTestDeleteWithConflict(t.Context(), t, open(t))
}

func TestDeleteWithSuggestionOfDeletedObject(t *testing.T) {
	suite.RunTestDeleteWithSuggestionOfDeletedObject(t.Context(), t, open(t))
}

func TestValidateDeletionWithSuggestion(t *testing.T) {
	suite.RunTestValidateDeletionWithSuggestion(t.Context(), t, open(t))
}

func TestValidateDeletionWithOnlySuggestionValid(t *testing.T) {
	suite.RunTestValidateDeletionWithOnlySuggestionValid(t.Context(), t, open(t))
}

func TestPreconditionalDeleteWithSuggestion(t *testing.T) {
	suite.RunTestPreconditionalDeleteWithSuggestion(t.Context(), t, open(t))
}

func TestPreconditionalDeleteWithOnlySuggestionPass(t *testing.T) {
	suite.RunTestPreconditionalDeleteWithOnlySuggestionPass(t.Context(), t, open(t))
}

func TestGetListRecursivePrefix(t *testing.T) {
	suite.RunTestGetListRecursivePrefix(t.Context(), t, open(t))
}

func TestListResourceVersionMatch(t *testing.T) {
	suite.RunTestListResourceVersionMatch(t.Context(), t, open(t))
}

func TestGuaranteedUpdateWithTTL(t *testing.T) {
	suite.RunTestGuaranteedUpdateWithTTL(t.Context(), t, open(t))
}

func TestGuaranteedUpdateChecksStoredData(t *testing.T) {
	suite.RunTestGuaranteedUpdateChecksStoredData(t.Context(), t, open(t))
}

func TestGuaranteedUpdateWithConflict(t *testing.T) {
	suite.RunTestGuaranteedUpdateWithConflict(t.Context(), t, open(t))
}

func TestGuaranteedUpdateWithSuggestionAndConflict(t *testing.T) {
	suite.RunTestGuaranteedUpdateWithSuggestionAndConflict(t.Context(), t, open(t))
}

func TestTransformationFailure(t *testing.T) {
	suite.RunTestTransformationFailure(t.Context(), t, open(t))
}

func TestListPaging(t *testing.T) {
	suite.RunTestListPaging(t.Context(), t, open(t))
}

func TestNamespaceScopedList(t *testing.T) {
	suite.RunTestNamespaceScopedList(t.Context(), t, open(t))
}

func TestWatch(t *testing.T) {
	suite.RunTestWatch(t.Context(), t, open(t))
}

func TestDeleteTriggerWatch(t *testing.T) {
	suite.RunTestDeleteTriggerWatch(t.Context(), t, open(t))
}

func TestWatchFromNonZero(t *testing.T) {
	suite.RunTestWatchFromNonZero(t.Context(), t, open(t))
}

func TestDelayedWatchDelivery(t *testing.T) {
	suite.RunTestDelayedWatchDelivery(t.Context(), t, open(t))
}

func TestWatchError(t *testing.T) {
	suite.RunTestWatchError(t.Context(), t, open(t))
}

func TestWatchContextCancel(t *testing.T) {
	suite.RunTestWatchContextCancel(t.Context(), t, open(t))
}

func TestWatcherTimeout(t *testing.T) {
	suite.RunTestWatcherTimeout(t.Context(), t, open(t))
}

func TestWatchDeleteEventObjectHaveLatestRV(t *testing.T) {
	suite.RunTestWatchDeleteEventObjectHaveLatestRV(t.Context(), t, open(t))
}

func TestWatchInitializationSignal(t *testing.T) {
	suite.RunTestWatchInitializationSignal(t.Context(), t, open(t))
}

func TestClusterScopedWatch(t *testing.T) {
	suite.RunTestClusterScopedWatch(t.Context(), t, open(t))
}

func TestNamespaceScopedWatch(t *testing.T) {
	suite.RunTestNamespaceScopedWatch(t.Context(), t, open(t))
}

func TestSendInitialEventsBackwardCompatibility(t *testing.T) {
	suite.RunSendInitialEventsBackwardCompatibility(t.Context(), t, open(t))
}

func TestWatchSemantics(t *testing.T) {
	suite.RunWatchSemantics(t.Context(), t, open(t))
}

func TestWatchSemanticInitialEventsExtended(t *testing.T) {
	suite.RunWatchSemanticInitialEventsExtended(t.Context(), t, open(t))
}

func TestWatchListMatchSingle(t *testing.T) {
	suite.RunWatchListMatchSingle(t.Context(), t, open(t))
}

func TestWatchErrorIsBlockingFurtherEvents(t *testing.T) {
	suite.RunWatchErrorIsBlockingFurtherEvents(t.Context(), t, open(t))
}

func TestCreate(t *testing.T) {
	s := open(t)
	suite.RunTestCreate(t.Context(), t, s, s.expectStored)
}

func TestList(t *testing.T) {
	const withCache = false
	s := open(t)
	suite.RunTestList(t.Context(), t, s, s.compact, withCache, s.lists)
}

func TestConsistentList(t *testing.T) {
	const withCache, consistentReads, cacheSnapshots = false, true, false
	s := open(t)
	suite.RunTestConsistentList(t.Context(), t, s, s.increaseRevision, withCache, consistentReads, cacheSnapshots)
}

func TestGetListNonRecursive(t *testing.T) {
	s := open(t)
	suite.RunTestGetListNonRecursive(t.Context(), t, s.increaseRevision, s)
}

func TestListContinuation(t *testing.T) {
	s := open(t)
	suite.RunTestListContinuation(t.Context(), t, s, s.expectReads)
}

func TestListPaginationRareObject(t *testing.T) {
	s := open(t)
	suite.RunTestListPaginationRareObject(t.Context(), t, s, s.expectReads)
}

func TestListContinuationWithFilter(t *testing.T) {
	s := open(t)
	suite.RunTestListContinuationWithFilter(t.Context(), t, s, s.expectReads)
}

func TestListInconsistentContinuation(t *testing.T) {
	s := open(t)
	suite.RunTestListInconsistentContinuation(t.Context(), t, s, s.compact)
}

func TestGuaranteedUpdate(t *testing.T) {
	s := open(t)
	suite.RunTestGuaranteedUpdate(t.Context(), t, s, s.expectStored)
}

func TestStats(t *testing.T) {
	const withSizes = true
	s := open(t)
	s.SetKeysFunc(s.keys)
	suite.RunTestStats(t.Context(), t, s, s.codec, s.prefixer, withSizes)
}

func TestCompactRevision(t *testing.T) {
	s := open(t)
	suite.RunTestCompactRevision(t.Context(), t, s, s.increaseRevision, s.compact)
}

func TestWatchFromZero(t *testing.T) {
	s := open(t)
	suite.RunTestWatchFromZero(t.Context(), t, s, s.compact)
}

func TestWatchWithUnsafeDelete(t *testing.T) {
	gates.SetFeatureGateDuringTest(t, feature.DefaultFeatureGate, features.AllowUnsafeMalformedObjectDeletion, true)
	suite.RunTestWatchWithUnsafeDelete(t.Context(), t, open(t))
}

func TestProgressNotify(t *testing.T) {
	s := open(t)
	suite.RunOptionalTestProgressNotify(t.Context(), t, s, s.increaseRevision)
}

func TestWatchDispatchBookmarkEvents(t *testing.T) {
	const expectBookmarks = false
	s := open(t)
	suite.RunTestWatchDispatchBookmarkEvents(t.Context(), t, s, expectBookmarks)
}

func TestOptionalWatchBookmarksWithCorrectResourceVersion(t *testing.T) {
	suite.RunTestOptionalWatchBookmarksWithCorrectResourceVersion(t.Context(), t, open(t).cached(t))
}
