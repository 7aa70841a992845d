//! The version of the state image that each feature level writes.

use std::io::{self, Read};

use crate::service::image::read_start_of;
use quorate_base::frame::levels::{
    IMAGE_MAGIC, IMAGE_VERSION_AT_LEVEL_5, IMAGE_VERSION_AT_LEVEL_6, IMAGE_VERSION_AT_LEVEL_7,
    IMAGE_VERSION_AT_LEVEL_8, IMAGE_VERSION_AT_LEVEL_9, IMAGE_VERSION_AT_LEVEL_10,
    IMAGE_VERSION_AT_LEVEL_11, LEVEL_4, LEVEL_5, LEVEL_6, LEVEL_7, LEVEL_8, LEVEL_9, LEVEL_10,
    LEVEL_11, OUTPUT_LEVEL,
};
use quorate_base::frame::members::LIST_IMAGE;

pub(super) const MAGIC: [u8; 4] = IMAGE_MAGIC;
/// The image version at feature level 5, once a limit has been raised.
pub(super) const VERSION_WITH_LIMITS: u32 = 10;
/// The image version at feature level 5 otherwise.
const VERSION: u32 = IMAGE_VERSION_AT_LEVEL_5;
/// The image version at feature level 4.
const VERSION_AT_LEVEL_4: u32 = 8;
/// The image version at feature level 3.
const VERSION_AT_LEVEL_3: u32 = 7;
/// The image version below feature level 3, which older releases read.
const VERSION_WITHOUT_OUTPUT: u32 = 6;
const _: () = assert!(LIST_IMAGE.start == MAGIC.len() + size_of_val(&VERSION));

/// Reads the start of an image, and returns its version.
pub(super) fn read_version(reader: &mut dyn Read) -> io::Result<u32> {
    read_start_of(reader, MAGIC, VERSION_WITHOUT_OUTPUT..=IMAGE_VERSION_AT_LEVEL_11)
}

/// The feature level that an image version stands for.
pub(super) const fn level_of(version: u32) -> u64 {
    match version {
        IMAGE_VERSION_AT_LEVEL_11.. => LEVEL_11,
        IMAGE_VERSION_AT_LEVEL_10 => LEVEL_10,
        IMAGE_VERSION_AT_LEVEL_9 => LEVEL_9,
        IMAGE_VERSION_AT_LEVEL_8 => LEVEL_8,
        IMAGE_VERSION_AT_LEVEL_7 => LEVEL_7,
        IMAGE_VERSION_AT_LEVEL_6 => LEVEL_6,
        VERSION.. => LEVEL_5,
        VERSION_AT_LEVEL_4 => LEVEL_4,
        VERSION_AT_LEVEL_3 => OUTPUT_LEVEL,
        _ => 0,
    }
}

/// The version that a state at this level writes.
pub(super) const fn of_level(level: u64, has_raised_limits: bool) -> u32 {
    match level {
        LEVEL_11.. => IMAGE_VERSION_AT_LEVEL_11,
        LEVEL_10 => IMAGE_VERSION_AT_LEVEL_10,
        LEVEL_9 => IMAGE_VERSION_AT_LEVEL_9,
        LEVEL_8 => IMAGE_VERSION_AT_LEVEL_8,
        LEVEL_7 => IMAGE_VERSION_AT_LEVEL_7,
        LEVEL_6 => IMAGE_VERSION_AT_LEVEL_6,
        _ if has_raised_limits => VERSION_WITH_LIMITS,
        LEVEL_5 => VERSION,
        LEVEL_4 => VERSION_AT_LEVEL_4,
        OUTPUT_LEVEL => VERSION_AT_LEVEL_3,
        _ => VERSION_WITHOUT_OUTPUT,
    }
}
