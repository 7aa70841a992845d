//! Counts the orders in front of one in a long queue, without visiting them.
//!
//! Each queue has a binary trie of its orders' arrival numbers, with a node only where two numbers
//! differ. Its depth is at most 64, and it needs no balancing. All tries share one slab.

use super::store::{NONE, Order};
use super::vacant::Vacant;

/// Marks a link to an order's slot instead of a node.
const LEAF: u32 = 1 << 31;

/// The links for a 0 and for a 1, the bit that decides, and the number of orders below. An array,
/// unlike a struct, is allocated without making its memory resident.
type Node = [u32; 4];
const BIT: usize = 2;
const ORDERS: usize = 3;

#[derive(Clone, Debug)]
pub(super) struct Ranks {
    nodes: Box<[Node]>,
    vacant: Vacant,
}

/// The link of `node` that leads to `arrival`.
fn branch(node: &Node, arrival: u64) -> usize {
    (arrival >> node[BIT] & 1) as usize
}

impl Ranks {
    pub(super) fn new(orders: usize) -> Self {
        Self { nodes: vec![[0; 4]; orders].into(), vacant: Vacant::new(orders) }
    }

    /// Allocates room for `orders` in all, which is no less than the room so far.
    pub(super) fn reserve(&mut self, orders: usize) {
        if orders > self.nodes.len() {
            let (mut nodes, used) = (vec![[0; 4]; orders], self.vacant.ever_used());
            nodes[..used].copy_from_slice(&self.nodes[..used]);
            self.nodes = nodes.into();
        }
        self.vacant.reserve(orders);
        self.vacant.set_limit(orders);
    }

    pub(super) fn clear(&mut self) {
        self.vacant.clear();
    }

    /// The number of orders in the trie at `link`, which is not empty.
    pub(super) fn count(&self, link: u32) -> u32 {
        self.node(link).map_or(1, |node| node[ORDERS])
    }

    /// The number of orders in the trie at `root` that came before its order `arrival`.
    pub(super) fn before(&self, root: u32, arrival: u64) -> u32 {
        let (mut link, mut earlier) = (root, 0);
        while let Some(node) = self.node(link) {
            let branch = branch(node, arrival);
            earlier += if branch == 1 { self.count(node[0]) } else { 0 };
            link = node[branch];
        }
        earlier
    }

    /// Adds the order that is about to take `slot`. An empty trie is [`NONE`].
    #[cold]
    pub(super) fn insert(&mut self, root: &mut u32, slot: u32, arrival: u64, orders: &[Order]) {
        if *root == NONE {
            *root = slot | LEAF;
            return;
        }
        let mut nearest = *root;
        while let Some(node) = self.node(nearest) {
            nearest = node[branch(node, arrival)];
        }
        let bit = (arrival ^ orders[(nearest & !LEAF) as usize].arrival).ilog2();
        let (mut parent, mut link) = (None, *root);
        while let Some(node) = self.node(link).filter(|node| node[BIT] > bit).copied() {
            self.nodes[link as usize][ORDERS] += 1;
            (parent, link) = (Some(link), node[branch(&node, arrival)]);
        }
        let mut node = [link, link, bit, self.count(link) + 1];
        node[branch(&node, arrival)] = slot | LEAF;
        let added = self.vacant.pop().expect("there are fewer nodes than orders");
        self.nodes[added as usize] = node;
        self.relink(root, parent, arrival, added);
    }

    /// Removes an order that is in the trie.
    #[cold]
    pub(super) fn remove(&mut self, root: &mut u32, arrival: u64) {
        let (mut parent, mut link) = (None, *root);
        while let Some(&node) = self.node(link) {
            let branch = branch(&node, arrival);
            if node[branch] & LEAF != 0 {
                self.vacant.push(link);
                return self.relink(root, parent, arrival, node[1 - branch]);
            }
            self.nodes[link as usize][ORDERS] -= 1;
            (parent, link) = (Some(link), node[branch]);
        }
        *root = NONE;
    }

    fn node(&self, link: u32) -> Option<&Node> {
        #[cfg(test)]
        crate::service::work::add(1);
        (link & LEAF == 0).then(|| &self.nodes[link as usize])
    }

    /// Replaces the link of `parent` that leads to `arrival`, or else the root.
    fn relink(&mut self, root: &mut u32, parent: Option<u32>, arrival: u64, link: u32) {
        let Some(parent) = parent else {
            *root = link;
            return;
        };
        let node = &mut self.nodes[parent as usize];
        node[branch(node, arrival)] = link;
    }
}
